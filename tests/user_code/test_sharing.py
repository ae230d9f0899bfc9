"""What a user shares has none of the markers that are planted in data, secrets and environment."""

import importlib
import json
import shutil
import sys
from pathlib import Path

import numpy as np
import polars as pl
import pytest
import torch
from safetensors.torch import load_file
from torch.utils.data import TensorDataset
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config.plug_in_code import with_its_code
from flame.errors import LEFT_OUT, ConfigError, TelemetryError
from flame.runtime.compute.executors import fork_server, without_main
from flame.store.rundir import RunDir
from flame.store.tuning_winners import Winner, Winners
from flame.user_code import secrets_in_source, stored_code
from flame.user_code.data_pickles import data_in
from flame.user_code.script_classes import PickledClasses
from flame.user_code.secrets import Secrets, is_named_as_secret
from flame.user_code.secrets_in_source import without_keys
from flame.user_code.value_texts import ValueTexts
from tests.user_code.conftest import edit, forget_modules
from tests.waiting import EVENT_S

pytestmark = pytest.mark.slow
NUMBER = 1234.56789
SECRETS = ("Zqx0007", "Zqx9pw", "Zqx8env", "Zqx-long-key-0123456789", "zqxadm", "Zqx5typ")
SAMPLES = (np.float64(NUMBER).tobytes(), np.float32(NUMBER).tobytes())
SETTING = "Zqx3set"
"""A short variable, which a run's folder may have, but nothing that is made for others."""
CLINIC = """
import json, os
from dataclasses import dataclass
from pathlib import Path
import numpy as np, pandas as pd, polars as pl, torch
import flame

@dataclass
class Patient:
    name: str

    def place(self):
        return PATIENTS.index(self)

TABLE = pl.read_csv("patients.csv")
NAMES, ROWS = TABLE["name"].to_list(), TABLE.head(10).to_dicts()
AGES, PATIENTS = dict(TABLE["name", "age"].rows()), [*map(Patient, NAMES)]
X, Y = TABLE["age", "pressure"].to_numpy(), torch.tensor(TABLE["ill"])
TEST = torch.utils.data.TensorDataset(torch.tensor(X).float()[:12] + torch.arange(2) / 2, Y[:12])
WEIGHTS, DATABASE = torch.tensor([1.0, 2.0]), json.loads(Path("database.json").read_text())
LOGIN, USER = f"password={os.environ['DB_PASSWORD']}", os.environ["MAIL_PASSWORD"]
KEY = os.environ["WANDB_API_KEY"]
password = "Zqx5typ"
WARD = Path("ward").read_text()
KINDS, WEIGHED = pd.Series(NAMES, dtype="category"), AGES | {"Zqx0001": None}
for row in TABLE.head(8).to_dicts():
    name, age = row["name"], row["age"]

class Failing(flame.Algorithm):
    def send(self, server, client):
        if server.version == 5:
            raise KeyError(WARD + " is no ward")
        return flame.Message(server.weights)

class FailingClient(flame.Algorithm):
    def fit(self, client):
        if client.version == 5:
            raise KeyError(WARD + " is no ward")
        return super().fit(client)

class Clinic(flame.Task):
    def model(self):
        layers = torch.nn.BatchNorm1d(X.shape[1]), torch.nn.Linear(X.shape[1], len(WEIGHTS))
        return torch.nn.Sequential(*layers)

    def train(self):
        assert TABLE["name"][7] == NAMES[7] == ROWS[7]["name"] == [*AGES][7] == PATIENTS[7].name
        assert PATIENTS[7].place() == 7 and WARD and KINDS[7] in WEIGHED
        assert [*map(len, (DATABASE["pwd"], LOGIN, USER, KEY, password))] == [6, 16, 6, 23, 7]
        return X.astype("float32"), Y

    def test(self):
        return TEST
"""
SMALL = {"clients": 2, "clients_per_round": 2, "stop": {"rounds": 2}}


@pytest.fixture
def clinic(project, kernel, monkeypatch):
    """Return a function that loads the task as a script, a module or a notebook."""
    monkeypatch.delenv("FLAME_DATA", raising=False)
    with without_main():  # as after an earlier run, the fork server lacks the variables below
        (process := fork_server().Process(target=int)).start()
    process.join(EVENT_S)
    variables = zip(("DB_PASSWORD", "WANDB_API_KEY", "MAIL_PASSWORD"), SECRETS[2:5], strict=True)
    for name, text in variables:
        monkeypatch.setenv(name, text)
    rows = [(f"Zqx{at:04}", NUMBER if at == 7 else at / 7, at % 9, at % 2) for at in range(80)]
    pl.DataFrame(rows, ["name", "age", "pressure", "ill"], orient="row").write_csv("patients.csv")
    Path("database.json").write_text(json.dumps({"user": "ann", "pwd": SECRETS[1]}))
    Path("ward").write_text(SETTING)

    def load(kind):
        if kind == "notebook":
            return kernel()(CLINIC)
        Path("clinic.py").write_text(CLINIC)
        if kind == "module":
            sys.modules.pop("clinic", None)
            return importlib.import_module("clinic")
        main = kernel()("")
        main.__file__ = str(project / "clinic.py")
        exec(compile(CLINIC, main.__file__, "exec", dont_inherit=True), vars(main))
        return main

    return load


def command(*words, may_fail=False):
    done = CliRunner().invoke(app, [*map(str, words)])
    assert may_fail or done.exit_code == 0, done.output
    return done.output


def contents(file):
    """Records are compressed too, but their exports have them all."""
    yield file.read_bytes()
    if file.suffix == ".parquet":
        yield repr(pl.read_parquet(file).rows()).encode()


def found_in(folder, *markers):
    forms = [each if isinstance(each, bytes) else each.encode() for each in markers]
    forms += [each.hex().encode() for each in forms]
    files = [file for file in Path(folder).rglob("*") if file.is_file()]
    assert files
    return {
        (file.name, form)
        for file in files
        for content in contents(file)
        for form in forms
        if form in content
    }


def run_of(code, world="sim", log="tensorboard", **settings):
    made = flame.Condition(**{"baseline": "fedavg", "task": code.Clinic(), **SMALL, **settings})
    return flame.run(made, flame.World(kind=world, wait=False), log=log)


@pytest.mark.real
@pytest.mark.parametrize("kind", ["script", "module", "notebook"])
def test_no_marker_is_in_a_run_or_in_what_is_made_of_it(clinic, kind):
    real, sim = (run_of(clinic(kind), world).path for world in ("real", "sim"))
    Path("ward").write_text("another")
    other = run_of(clinic(kind), seed=2).path
    notes = " ".join(flame.open_runs().table().notes)
    assert ("WARD" in notes, SETTING in notes) == (True, kind != "module")

    command("export", "curve", "runs", "--out", "shared")
    command("export", "trace", real, sim, "--out", "shared/trace.json")
    for run in (real, sim):
        for form in ("csv", "parquet", "tensorboard"):
            command("export", form, run, "--out", f"shared/{form}")
        command("export", "model", run, "--out", f"shared/{run.name}.safetensors")
    command("portal", "save", real, sim, other, "--out", "shared/portal.html")
    command("parity", real, sim, "--html", "shared/pair", "--junit", "shared/pair.xml", "--yes")
    shutil.copytree("runs/tensorboard", "shared/logged")
    assert SETTING not in command("diff", sim, other, may_fail=True)
    assert "other values of `" in Path("shared/portal.html").read_text()
    assert found_in("shared", *SECRETS, *SAMPLES, SETTING) == set()
    assert found_in("runs", *SECRETS, *SAMPLES) == set()
    assert {form for _, form in found_in("data", *SECRETS)} == {SECRETS[0].encode()}


@pytest.mark.parametrize(
    ("failing", "is_old"), [("Failing", False), ("FailingClient", False), ("FailingClient", True)]
)
def test_an_error_that_quotes_a_value_stays_in_its_run(clinic, monkeypatch, failing, is_old):
    method = getattr(code := clinic("module"), failing)()
    with monkeypatch.context() as patch:
        for module in ("server", "recorder") * is_old:  # releases up to 0.15 recorded the text
            patch.setattr(f"flame.roles.{module}.public_reason", lambda verdict, reason: reason)
        run = run_of(code, method=method, stop={"rounds": 7})
    assert SETTING in run.reason
    assert (SETTING in str([*RunDir(run.path).telemetry.lines()])) == is_old
    command("replay", run.path)
    command("export", "curve", run.path, "--out", "shared")
    command("export", "trace", run.path, "--out", "shared/trace.json")
    command("portal", "save", run.path, "--out", "shared/portal.html")
    reports = ("--html", "shared/pair", "--junit", "shared/pair.xml", "--force", "--yes")
    for form in ("csv", "parquet", "tensorboard"):
        command("export", form, run.path, "--out", f"shared/{form}")
    code.WARD += " too"
    other = run_of(code, method=method, stop={"rounds": 7})
    command("parity", run.path, other.path, *reports, may_fail=True)
    assert {"pair.xml", "pair"} < {file.name for file in Path("shared").iterdir()}
    assert found_in("shared", SETTING) == set()
    assert "KeyError; the error is in the run's folder" in Path("shared/portal.html").read_text()


@pytest.mark.parametrize("tracker", ["wandb", "mlflow"])
def test_a_tracker_gets_no_marker_of_a_crashed_run(clinic, tracker, monkeypatch):
    pytest.importorskip(tracker)
    (shared := Path("shared").absolute()).mkdir()
    for name in ("DIR", "CACHE_DIR", "CONFIG_DIR", "DATA_DIR"):
        monkeypatch.setenv(f"WANDB_{name}", str(shared))
    monkeypatch.setenv("WANDB_MODE", "offline")
    monkeypatch.setenv("WANDB_ERROR_REPORTING", "false")
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", f"sqlite:///{shared.as_posix()}/mlflow.db")
    run_of(code := clinic("module"), log=tracker, method=code.Failing(), stop={"rounds": 7})
    assert found_in(shared, "CRASH")
    assert found_in(shared, *SECRETS, *SAMPLES, SETTING) == set()


def test_a_stored_tuning_names_only_the_type_of_an_error(tmp_path):
    doubts = [f"fedavg: `lr=9` has crashed, and so lost: KeyError: {SETTING}", "it is on the edge"]
    Winner("study", "fedavg", "", "", "", "", {}, {}, "", doubts).write(tmp_path)
    for _ in range(2):
        (winner,) = Winners(tmp_path).all
        assert winner.doubts == [doubts[0].replace(f": {SETTING}", f"; {LEFT_OUT}"), doubts[1]]
        winner.write(tmp_path)


@pytest.mark.parametrize(
    ("values", "are_other"),
    [
        ("{{'args_seed': {seed}, 'EPOCHS': 1, 'OUT': 'logs/seed{seed}'}}", False),
        ("{{'NUMBER': {seed}, 'OUT': 'logs/v1/{seed}', 'EPOCHS': 1, 'LAYERS': 2}}", False),
        ("{{'api_key': 'abc{seed}{seed}', 'pwd': 'x{seed}x{seed}0'}}", False),
        ("{{'args_seed': {seed}, 'NOISE': {seed} / 10}}", True),
        ("{{'NUMBER': {seed}, 'EPOCHS': {seed} ** 3}}", True),
    ],
)
def test_curve_files_tell_other_values_but_not_those_of_the_seed(project, values, are_other):
    settings = {"baseline": "fedavg", "task": "task:Mine", **SMALL}
    flame.Condition(**settings)  # this imports the modules
    secrets_in_source._SOURCES["script"] = values
    for seed in (1, 2):
        vars(sys.modules["models"]).update(eval(values.format(seed=seed)))
        last = flame.run(flame.Condition(seed=seed, **settings))
    command("export", "curve", "runs", "--out", "curves")
    for shown in ("curves", [min(Path("curves").iterdir()), last.path]):
        assert ("other values" in " ".join(flame.open_runs(shown).table().notes)) is are_other


def test_only_what_is_larger_than_a_list_of_classes_is_data():
    small = [
        np.ones(100),
        torch.ones(3, 1, 1),
        [64, 64, "M", 128, 128, "M", *[256] * 12, "M"],
        [f"class {at}" for at in range(10)],
        {f"setting{at}": at if at % 2 else "on" for at in range(50)},
        torch.nn.BatchNorm1d(512),
        np.random.RandomState(0),
    ]
    large = [
        np.ones((10, 4)),
        np.array(["Ann", "Bob"]),
        pl.DataFrame({"age": [30]}),
        [{"name": "Ann", "age": 30}] * 4,
        [("Ann", 30)] * 9,
        [np.ones(4)] * 40,
        [(torch.ones(4), 1)] * 30,
        [Path("Ann.png")] * 20,
        dict.fromkeys(range(100), 1),
        "text " * 1000,
    ]
    assert [each for each in small if [*data_in(each)]] == []
    assert all(next(data_in({"all": (each,)})) is each for each in large)
    assert next(data_in(large[-2].get)) is large[-2]


def test_a_copy_has_the_data_with_their_views_and_closures(clinic, kernel):
    main = kernel()("""
import flame, torch
def make(rows, view, whole):
    class Held(flame.Policy):
        def weigh(self, also=rows):
            return rows, also, view, whole
    return Held
WHOLE = torch.arange(400.0)
Held = make([f"Zqx{at:04}" for at in range(30)], WHOLE[7:9], WHOLE)
""")
    cells = PickledClasses.of([main.Held])
    assert b"Zqx0007" not in cells.pickled
    assert np.float32(399).tobytes() not in cells.pickled
    rows, also, view, whole = cells.load()[0][0].weigh(None)
    whole[7] = -1
    assert (rows is also, rows[7], view.tolist()) == (True, "Zqx0007", [-1, 8])


@pytest.mark.parametrize(
    "kind", ["Notes([*map(str, range(9000))])", "TensorDataset(torch.rand(9000))"]
)
def test_the_subsets_of_clients_share_one_copy_of_their_data(clinic, kernel, kind):
    main = kernel()(f"""
import flame, torch
from torch.utils.data import Subset, TensorDataset
class Notes(torch.utils.data.Dataset):
    def __init__(self, texts):
        self.texts = texts
WHOLE = {kind}
PARTS = [Subset(WHOLE, range(at, 9000, 50)) for at in range(50)]
class Held(flame.Policy):
    def weigh(self):
        return PARTS
""")
    first, *_, last = (cells := PickledClasses.of([main.Held])).load()[0][0].weigh(None)
    assert len(cells.pickled) < 20_000
    assert first.dataset is last.dataset
    assert sum(file.stat().st_size for file in Path("data/arrays").iterdir()) < 100_000


def test_each_row_of_a_modules_data_set_counts(project):
    def texts(row):
        (rows := torch.zeros(100_000))[row] = 1
        return ValueTexts("data", "ALL", TensorDataset(rows), project, Secrets()).texts

    assert texts(1) == texts(1) != texts(2)


def test_what_a_loop_has_left_is_set_again_if_the_import_gives_another(clinic):
    run = run_of(clinic("module"))
    forget_modules(Path.cwd())
    edit("patients.csv", "Zqx0007", "another")
    with RunDir(run.path).running() as condition, with_its_code(condition):
        assert sys.modules["clinic"].row["name"] == "Zqx0007"


@pytest.mark.parametrize("path", [".", "..", "./data", "../data", "~/data", "/data"])
def test_a_working_directory_is_no_password(path):
    assert not is_named_as_secret("pwd", path)
    assert without_keys(source := f"pwd = {path!r}") == source
    assert is_named_as_secret("pwd", ".x9")


@pytest.fixture
def elsewhere(project, monkeypatch):
    """Return a function that takes a run's folder to an account that has nothing else."""

    def move(run):
        home = project / "colleague"
        copy = shutil.copytree(run.path, home / run.path.name)
        forget_modules(project)
        for gone in ("data", "state"):
            Path(gone).rename(f"former {gone}")
        monkeypatch.chdir(home)
        monkeypatch.setattr(stored_code, "_TRUSTED", set())
        monkeypatch.setattr(sys, "path", sys.path[1:])
        return flame.open_runs(copy)[0]

    return move


@pytest.mark.skipif(sys.platform == "win32", reason="Windows can't move a file that is mapped")
@pytest.mark.parametrize("reads", ["shapes", "labels"])
def test_a_folder_alone_gives_table_exports_and_models(clinic, elsewhere, reads):
    main = clinic("notebook")
    main.X, main.Y = np.tile(main.X, (4000, 1)), main.Y.repeat(4000)  # 5 MB
    classes = "int(Y.max()) + 1" if reads == "labels" else "Y.size(0) // len(X) + 1"
    exec(CLINIC[CLINIC.index("class Clinic") :].replace("len(WEIGHTS)", classes), vars(main))
    run = run_of(main, baseline="ditto", method={"steps": 2})
    with pytest.warns(UserWarning, match="each client has a personal one"):
        wanted = [run.model(client).state_dict() for client in (None, 1)]
    table, alone = repr(flame.open_runs(run).table()), elsewhere(run)

    assert repr(flame.open_runs(alone).table()) == table
    command("export", "curve", alone.path, "--out", "shared")
    for state, more in zip(wanted, ((), ("--client", 1)), strict=True):
        command("export", "model", alone.path, *more, "--force")
        torch.testing.assert_close(load_file("model.safetensors"), state, rtol=0, atol=0)

    RunDir(alone.path).trust_code()
    with pytest.raises(TelemetryError, match=r"arrays.\w+` has data") as refused:
        flame.run(RunDir(alone.path).runnable)
    assert "condition.json" not in str(refused.value)
    if reads == "labels":
        with pytest.raises(ConfigError, match=r"reads `Y`, but `.*arrays.\w+` has data") as refused:
            alone.model(1)
        name = Path(str(refused.value).split("`")[3]).name
        Path("data/arrays").mkdir(parents=True)
        shutil.copy(Path("../former data/arrays", name), "data/arrays")
    with pytest.warns(UserWarning, match="each client has a personal one"):
        models = [alone.model(client) for client in (None, 1)]
    assert not models[0].training
    torch.testing.assert_close([each.state_dict() for each in models], wanted, rtol=0, atol=0)


def test_without_data_frozen_weights_that_are_not_stored_must_be_the_runs(project, monkeypatch):
    monkeypatch.setattr("flame.tasks.pytorch.flat_weights.SAVED_FROZEN_BYTES", 0)
    frozen = "(nn.Linear(4, width).requires_grad_(False).apply(scale),"
    edit("models.py", "(nn.Linear(4, width),", frozen)
    scale = "def scale(layer):\n    layer.weight.mul_(float(Path('scale').read_text()))\n\n"
    edit("models.py", "def net", "from pathlib import Path\n" + scale + "def net")
    Path("scale").write_text("2")
    run = flame.run(flame.Condition(baseline="fedavg", task="task:Mine", **SMALL))
    wanted = run.model().state_dict()
    Path("data.txt").unlink()
    torch.testing.assert_close(run.model().state_dict(), wanted, rtol=0, atol=0)
    Path("scale").write_text("3")
    with pytest.raises(ConfigError, match=r"data\.txt"):
        run.model()


def test_a_module_misses_its_table_only_if_its_import_gives_another(clinic):
    run = run_of(clinic("module"))
    shutil.rmtree("data")
    forget_modules(Path.cwd())
    assert RunDir(run.path).runnable
    forget_modules(Path.cwd())
    pl.read_csv("patients.csv").head(70).write_csv("patients.csv")
    with pytest.raises(TelemetryError, match=r"arrays.\w+` has data"):
        RunDir(run.path).runnable  # noqa: B018
