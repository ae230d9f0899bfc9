"""A host of a Ray cluster that lacks the data is named, and its runs go to another one."""

import os
from functools import partial
from pathlib import Path
from socket import gethostname
from tempfile import TemporaryDirectory

import pytest

import flame
from flame.study.ray_sweep import Cluster
from flame.study.run_queue import QueuedRun, RunQueue
from tests.pairs.support import Harm

pytestmark = pytest.mark.slow

METHOD = """
import os
import flame

class NeedsData(flame.LocalSgd):
    variable: str

    def check(self, task, client):
        if self.variable not in os.environ:
            raise FileNotFoundError("rows.csv")
"""


@pytest.fixture(scope="module")
def two_hosts():
    """Two nodes on the loopback, with a core each. Only the second has `HAS_DATA`."""
    with pytest.MonkeyPatch.context() as patch, TemporaryDirectory() as folder:
        # Without this file Ray asks the metadata services of clouds, even if it reports nothing.
        Path(folder, "ray_bootstrap_config.yaml").write_text("{}")
        patch.setenv("HOME", folder)
        patch.setenv("RAY_AUTH_TOKEN", "0" * 64)
        patch.setenv("RAY_TMPDIR", folder)
        patch.setenv("RAY_USAGE_STATS_ENABLED", "0")
        patch.setenv("RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER", "0")  # keeps it on the loopback
        ray = pytest.importorskip("ray", reason="needs `pip install 'ray[client]'`")
        from ray.cluster_utils import Cluster as Nodes

        node = {"num_cpus": 1, "include_dashboard": False, "node_ip_address": "127.0.0.1"}
        nodes = Nodes(initialize_head=True, head_node_args=node)
        try:
            nodes.add_node(**node, env_vars={"HAS_DATA": "yes"})
            ray.init(nodes.address, log_to_driver=False)
            yield
        finally:
            ray.shutdown()
            nodes.shutdown()


def sweep(variable, seeds, tmp_path, monkeypatch):
    (tmp_path / f"needs_{variable}.py").write_text(METHOD)
    monkeypatch.syspath_prepend(tmp_path)
    method = {"type": f"needs_{variable}:NeedsData", "variable": variable}
    settings = {"task": "toy", "method": method, "stop": {"rounds": 2}}
    jobs = [
        QueuedRun(flame.Condition(**settings, seed=seed), flame.World(), "small", tmp_path / "runs")
        for seed in seeds
    ]
    crew, ui = RunQueue(Cluster("ray", memory=1 << 20), print), Harm(tmp_path, 10**6, print)
    return [end for _, end in crew.carry_out(jobs, partial(crew.run, ui=ui))], ui.notes


@pytest.mark.usefixtures("two_hosts")
@pytest.mark.warns("moved to another host")
def test_its_runs_are_made_by_the_other_host(tmp_path, monkeypatch):
    assert "HAS_DATA" not in os.environ
    ends, notes = sweep("HAS_DATA", range(4), tmp_path, monkeypatch)
    assert [getattr(end, "verdict", end) for end in ends] == ["COMPLETED"] * 4
    assert any(f"failed on {gethostname()}: " in note and "rows.csv" in note for note in notes)


@pytest.mark.usefixtures("two_hosts")
@pytest.mark.warns("moved to another host")
def test_a_run_that_fails_on_all_hosts_ends_with_the_last_one(tmp_path, monkeypatch):
    [end], notes = sweep("NOBODY_HAS_IT", [1], tmp_path, monkeypatch)
    assert end.startswith(f"on {gethostname()}: ")
    assert len(notes) == 1
