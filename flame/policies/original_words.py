"""What the original FluxTune system calls flame's settings and rungs, for the hints of errors."""

from collections.abc import Mapping

RATES = {"new": "`felix`", "old": "`fedbuff`", "neutral": "`constant`", "uniform": "`constant`"}
ORIGINAL_WORDS: Mapping[str, Mapping[str, str]] = {
    "key": {
        "aggGoal": "`buffer_size`, or `clients_per_round`",
        "agg_goal": "`buffer_size`, or `clients_per_round`",
        "agg_rate_conf": "`rate`",
        "align_floor": "`rate.floor` of `grad_aware`",
        "align_gate": "always on in `grad_aware`; a `rate.floor` near -1 comes close to off",
        "dynamic_kc": "`sizes`; examples/original has its rules for K and C",
        "inverse_var": "`rate.var_ref` of `grad_aware`",
        "jvp_perf_opt": "always on; remove it",
        "max_iterations_per_data_id": "`commit.cap.max`, as in `commit: [{type: cap, max: 20}]`",
        "perturbation_count": "`method.perturb.probes`",
        "sim_model_eval_time": "`eval.seconds`, which you declare; it isn't measured",
        "sim_sct_ordered_drain": "needless, since a simulation waits for no process; remove it",
        "sim_straggler_spread_s": "absent; the nearest is `speed_variation`",
        "simWanTransferS": "`network.seconds`",
        "stalenessPolicy": "`staleness`",
        "suppress_redundant_weights": "`payload.down: once_per_version`; off is `always_full`",
        "var_stopping_policy": "`commit`, a list of rules such as `variance`, `plateau` and `cap`",
    },
    "staleness": {"fedbuff": "`staleness: accept` with `rate: fedbuff`"},
    "rate": RATES,
    "rate.base": RATES,
    "rung": {
        "aggregation_sequence": "`contributors`",
        "avail_composition": "`availability_shares`",
        "avail_timebase": "`eligible_over_time`",
        "budget_not_cap": "`time_budget`",
        "commit_promptness": "`withheld_release`",
        "commit_visibility": "`commit_lag`",
        "decision_determinism": "`selection_determinism`",
        "dk1_agg_goal_trajectory": "`aggregation_goal`",
        "dk2_dynamic_c": "`concurrency`",
        "dk3_eligible_ends_metric": "`eligible_per_cycle`",
        "duty_cycle_duration": "`time_in_states`",
        "eligible_pool_reduction": "`ineligible_trainers`",
        "failsafe": "`wall_ceiling`",
        "field_coverage": "`required_fields`",
        "g1_grad_norm": "`grad_norm`",
        "g2_grad_pool_size": "`updates_per_commit`",
        "inter_arrival_order": "`arrival_order`",
        "modeled_compute_advance": "`cycle_overhead`",
        "overhead_residual": "`mean_cycle_duration`",
        "overlap_factor": "`cycle_overlap`",
        "per_round_advance": "`cycle_durations`",
        "preferred_duration": "`slowness_penalty`",
        "r1_inflight_overlap": "`single_assignment`",
        "selection_detail": "`selection_size`",
        "sim_commit_monotone": "`clock_never_falls`",
        "sim_send_ts": "`stamps`",
        "starvation_advance": "`long_waits`",
        "state_timeline_agreement": "`availability_timeline`",
        "terminal_state": "`progress`",
        "timing_overrun": "`overruns`",
        "total_commits": "`total_updates`",
        "trainer_phase": "`phases`",
        "training_budget": "`job_duration`",
        "v1_iter_per_data_id": "`cycles_per_bin`",
        "v1c_iter_drift_rate": "`cycles_per_bin_drift`",
        "v2_var_trajectory": "`variance`",
        "v3_cached_v_pool": "`pool_size`",
        "v4_force_commit_rate": "`forced_commits`",
        "v5_variance_pass_ratio": "`variance_gate`",
        "vclock_telemetry": "`virtual_clock`",
        "w1_compute_conservation": "`compute_per_update`",
    },
}
"""What its words are in flame: those for keys, for the types of a setting, and for rungs."""


def original_hint(kind: str, word: str) -> str | None:
    """Say what a word of the original is in flame; None if it isn't one of this kind."""
    ours = ORIGINAL_WORDS.get(kind, {}).get(word)
    return ours and f"in flame, the original FluxTune's `{word}` is {ours}"
