"""The replay of the journals."""

from dataclasses import replace

from flame.store.replay_outcomes import NodeReplay
from flame.system.quoting import shell_word
from parity.derived.journal_replay import replay_nodes
from parity.measures.exact_comparison import all_equal, not_equal
from parity.run_pair import Pair, Run, Window
from parity.rung import INV, Finding, rung, skipped


@rung("P0", "replay_identity", stage=0, tier=INV)
def replay_identity(pair: Pair, window: Window) -> Finding:
    """Replaying the journal of each node gives the same effects, step by step.

    A simulation is simulated again with the recorded results, and must give the same records. This
    splits every difference in two. Where the replay differs, the node is not a function of its
    inputs, which is a bug, or the code has changed since the run. Where it doesn't, the inputs
    differed. A journal that wasn't replayed to its end is never a pass.

    A run that hasn't stored all its updates would have to train again. It is replayed only if the
    pair differs, or if the code has changed.
    """
    without = [run.side for run in pair.runs if not run.dir.has_journal]
    if without:
        return skipped(
            f"{' and '.join(without)}: no journal (`world.journal` is off, or it was deleted)"
        )
    nodes = [(run, node) for run in pair.runs for node in replay_nodes(run)]
    different = [(run, node) for run, node in nodes if node.difference is not None]
    n = sum(node.steps for _, node in nodes)
    if different:
        detail = [line for run, node in different for line in _describe(run, node)]
        return not_equal(
            f"{len(different)} of {len(nodes)} nodes replay differently", len(different), n, detail
        )
    left_out = {run.side: node.skipped for run, node in nodes if node.skipped is not None}
    if left_out:
        reasons = "; ".join(dict.fromkeys(left_out.values()))
        return skipped(f"{' and '.join(left_out)} not replayed: {reasons}", n=n)
    if n == 0:
        return skipped("not replayed: the journals are empty", n=n)
    found = all_equal(f"{n} steps of {len(nodes)} nodes", n)
    return replace(found, facts={"steps": n, "nodes": len(nodes)})


def _describe(run: Run, node: NodeReplay) -> list[str]:
    return [
        f"{run.side} {node.node}: {node.difference}",
        f"hint: flame replay {shell_word(run.dir.path)} --node {node.node}",
    ]
