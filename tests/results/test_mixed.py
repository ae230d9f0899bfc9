"""Runs that look like one experiment, but aren't, in tables and in the portal."""

import json
import shutil

import pytest

import flame
from flame.launch.folder.run_list import verdict_of
from flame.launch.progress_ui import Ui
from flame.launch.resumption.fork import fork_run
from flame.portal import html_export
from flame.store.rundir import RunDir
from tests.portal.browsing import browser, needs_chromium, reader  # noqa: F401


def simulate(runs, rate=0.1, seed=1, every=1):
    condition = flame.Condition(
        method=flame.FedAvg(lr=rate), seed=seed, stop={"rounds": 5}, eval={"every": every}
    )
    return flame.run(condition, runs=runs).path


def rewrite(run, file, change):
    (run / "checksums.json").unlink(missing_ok=True)
    stored = json.loads((run / file).read_text())
    change(stored)
    (run / file).write_text(json.dumps(stored))


@pytest.fixture
def rivals(tmp_path):
    """Return two points of a sweep, between which the data were edited."""
    runs = [simulate(tmp_path / "runs", rate) for rate in (0.01, 0.1)]
    rewrite(runs[0], "origin.json", lambda origin: origin.update(data="other"))
    return runs


def test_arms_with_other_data_are_no_rivals(rivals):
    with pytest.warns(UserWarning, match="not one experiment"):
        results = flame.open_runs(rivals)
    assert len(results.best()) == 2
    note, rows = results.best().table().notes
    assert (
        rows == f"rows with other inputs than your latest run: {next(iter(results.named_arms()))}"
    )
    assert note.endswith("have other data")


@pytest.mark.slow
def test_a_simulation_with_latencies_is_an_arm_of_its_own(tmp_path):
    plain = simulate(tmp_path)
    later = shutil.copytree(plain, plain.with_name(f"3{plain.name[1:]}"))
    rewrite(later, "condition.json", lambda stored: stored["world"].update(latency="lab.json"))
    frame = flame.open_runs(tmp_path).table().frame
    assert set(frame.select("world.latency", "seeds").rows()) == {(None, 1), ("lab.json", 1)}


class TestInThePortal:
    pytestmark = needs_chromium

    @pytest.mark.slow
    def test_other_data_are_named_and_forks_are_not_ranked(self, rivals, tmp_path, reader):  # noqa: F811
        fork_run(rivals[1], 2, ["server_opt.lr=0.5"], lambda _: Ui(), print)
        runs = [RunDir(path) for path in sorted((tmp_path / "runs").iterdir())]
        html_export.save(tmp_path / "page.html", runs, None, verdict_of)
        reader.open(tmp_path / "page.html")
        names = " and ".join(f"`{run.name}`" for run in rivals)
        assert f"not one experiment: {names} have other data" in reader.text("#index")
        assert reader.page.locator("#index tbody tr").count() == 3
        reader.page.check("text=mean over seeds")
        assert reader.page.locator("#index tbody tr").count() == 2
