"""`flame diff` finds no difference for an idle plug-in, and the decision of one that acts."""

import orjson
import pytest

import flame
from flame.policies.aggregate import AggregateRule, ClipEach, Mean
from flame.policies.rate import Constant
from flame.policies.select import Random
from flame.store.rundir import RunDir
from parity.derived.server_input_sequence import View, incomparable_fields
from parity.reports.diff_command import main
from parity.run_pair import Pair, Run

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("real_replay")]

VARIANCE, CAP = {"type": "variance", "threshold": 0.5}, {"type": "cap", "max": 3}
SMALL = {"task": "toy", "clients": 8, "stop": {"rounds": 3}}
FEDAVG = SMALL | {"baseline": "fedavg", "clients_per_round": 3, "method": {"epochs": 1}}
FLUXTUNE = SMALL | {"baseline": "fluxtune", "buffer_size": 3, "concurrency": 6}
FLUXTUNE |= {"commit": [VARIANCE, CAP], "delays": {"values": [1, 2, 3, 5]}, "rate": "felix"}


class OwnMean(AggregateRule):
    factor: float = 1

    def combine(self, view):
        return self.factor * Mean().combine(view)


class Never(flame.Policy):
    def reason(self, view, state):
        return None, state


class OwnRate(Constant): ...


class OwnRandom(Random): ...


class OwnFedAvg(flame.FedAvg): ...


def runs_of(folder, shared, changed):
    conditions = (flame.Condition(**shared | each) for each in ({}, changed))
    return [flame.run(each, runs=folder).path for each in conditions]


@pytest.mark.parametrize(
    ("shared", "idle"),
    [
        (FLUXTUNE, {"aggregate": OwnMean()}),
        (FLUXTUNE, {"commit": [VARIANCE, Never(), {"type": "n_eff", "n": 9999}, CAP]}),
        (FLUXTUNE, {"rate": {"type": "grad_aware", "base": {"type": "felix"}, "floor": -0.999999}}),
        (FEDAVG, {"rate": OwnRate()}),
        (FEDAVG, {"method": OwnFedAvg()}),
        (FEDAVG, {"aggregate": ClipEach(norm=1e9, before=OwnMean())}),
        (FEDAVG | {"same_clients": True}, {"select": OwnRandom()}),
        (FEDAVG, {"changes": [{"cycle": 1, "set": {"select": f"{__name__}:OwnRandom"}}]}),
    ],
)
def test_an_idle_plug_in_makes_no_difference(shared, idle, tmp_path):
    assert main([*map(str, runs_of(tmp_path, shared, idle))]) == 0


PLATEAU = {"type": "plateau", "patience": 1, "eps": 0.9}


@pytest.mark.parametrize(
    ("changed", "quantity", "settings"),
    [
        (
            {"commit": [VARIANCE, PLATEAU, CAP]},
            "agg_round.committed",
            ("commit: variance, cap", "commit: variance, plateau, cap"),
        ),
        ({"rate": "grad_aware"}, "accepted.rate", ("rate: felix", "rate: grad_aware")),
        (
            {"payload": {"down": "always_full"}},
            "dispatch.payload",
            ("payload.down: once_per_version", "payload.down: always_full"),
        ),
        (
            {"aggregate": OwnMean(factor=1.001)},
            "agg_round.grad_norm",
            ("aggregate: mean", f"aggregate: {__name__}:OwnMean"),
        ),
    ],
)
def test_one_that_acts_is_named_with_the_settings_of_both(
    changed, quantity, settings, tmp_path, capsys
):
    runs = [*map(str, runs_of(tmp_path, FLUXTUNE, changed))]
    assert main([*runs, "--json"]) == 1
    first = orjson.loads(capsys.readouterr().out)["first"]
    assert first["quantity"] == quantity
    assert tuple(each[0] for each in first["settings_by_run"].values()) == settings
    main(runs)
    assert f"and from `{settings[1]}`" in " ".join(capsys.readouterr().out.split())


def test_another_draw_is_traced_to_same_clients(tmp_path, capsys):
    assert main([*map(str, runs_of(tmp_path, FEDAVG, {"same_clients": True})), "--json"]) == 1
    usual, common = orjson.loads(capsys.readouterr().out)["first"]["settings_by_run"].values()
    assert (usual, common) == (["select: random", "seed: 1"], [*usual, "same_clients: True"])


def test_nothing_is_left_out_for_other_numbers_nor_among_a_users_names(tmp_path):
    def pair(changed):
        one, other = map(RunDir, runs_of(tmp_path, FLUXTUNE, changed))
        return Pair(Run("real", one), Run("sim", other))

    assert not incomparable_fields(pair({"commit": [VARIANCE | {"threshold": 0.4}, CAP]}))
    record = {"kind": "mine", "utility": 1, "metrics": {"utility": 2}}
    bare = View.of(pair({"rate": OwnRate()})).bare(record)
    assert bare == {"kind": "mine", "metrics": {"utility": 2}}


DITTO = SMALL | {"baseline": "ditto", "clients_per_round": 3}


@pytest.mark.parametrize(
    ("shared", "changed", "said"),
    [
        (DITTO | {"eval": {"held_out": 0.3}}, {"method": {"mu": 5.0}}, "personal models differ"),
        (DITTO, {"method": {"mu": 5.0}}, "personal models differ"),
        (FEDAVG | {"eval": {"rows": 16}}, {"eval": {"rows": 16, "final": True}}, "the last `"),
    ],
)
def test_results_that_the_server_never_sees_are_compared(shared, changed, said, tmp_path, capsys):
    assert main([*map(str, runs_of(tmp_path, shared, changed))]) == 1
    assert said in " ".join(capsys.readouterr().out.split())
