"""No secret reaches a run's folder, and yet the run has it, also when it goes on."""

import sys
from importlib import import_module
from pathlib import Path

import pytest

import flame as library
from flame.errors import ConfigError
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.user_code.secrets import Secrets
from flame.user_code.secrets_in_source import with_keys, without_keys
from flame.user_code.value_texts import ValueText, ValueTexts
from tests.user_code.conftest import files_with, forget_modules, model_of

ENVIRONMENT = {
    "WANDB_API_KEY": "made-up-0123456789abcdef",
    "SMTP_PASSWORD": "made-up-9",
    "PROXY_PASS": "made-up-proxy",
    "DATABASE": "postgres://me:made-up-word@db.invalid/rows",
    "NOTIFY": "https://hooks.invalid/made-up-hook",
}
OPTIONS = """
import argparse, dataclasses, os, types
FLAME_IGNORES = ["args.notify", "args.pin", "args.rounds", "HOOK", "PROXY_PASS"]

parser = argparse.ArgumentParser()
parser.add_argument("--first", type=int, required=True)
parser.add_argument("--rounds", type=int, default=4)
parser.add_argument("--pin")
args = parser.parse_args()
args.tracker, args.mail = os.getenv("WANDB_API_KEY"), [os.getenv("SMTP_PASSWORD")]
args.proxy = os.getenv("PROXY_PASS")
args.source, args.notify = os.getenv("DATABASE"), os.getenv("NOTIFY")
HOOK, HEADERS = args.notify, {"auth": f"Bearer {args.tracker}"}
"""
SELECTOR = """
import signal, torch, flame
ROWS = torch.arange(4)

class From(flame.Policy):
    def choose(self, view, want, state):
        if state == 2 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)
        if key := os.getenv("EXPECTED"):
            assert f"{HEADERS['auth']} {args.tracker}" == f"Bearer {key} {key}"
            assert HOOK == args.notify == os.getenv("NOTIFY") and "-word@" in args.source
        return sorted(view.free)[ROWS[args.first] :][:want], (state or 0) + 1

    def scores(self, state): ...
"""


@pytest.fixture(params=["script", "module"])
def start(request, project, kernel, monkeypatch):
    """Return a function that starts the program anew, and returns its condition."""
    for name, text in ENVIRONMENT.items():
        monkeypatch.setenv(name, text)
    monkeypatch.setenv("EXPECTED", ENVIRONMENT["WANDB_API_KEY"])
    Path("plain.py").write_text("import flame\nclass Steps(flame.FedAvg): ...")
    Path("options.py").write_text(OPTIONS)
    Path("chosen.py").write_text("from options import *" + SELECTOR)

    def condition(*flags, then=""):
        forget_modules(project)
        monkeypatch.setattr(sys, "argv", ["main.py", "--first", "1", "--pin", "made-up", *flags])
        if request.param == "module":
            library.Condition(select="chosen:From", stop={"rounds": 1})
        main = (
            kernel()(OPTIONS + SELECTOR) if request.param == "script" else import_module("chosen")
        )
        exec(then, vars(main))
        settings = {
            "clients": 4,
            "buffer_size": 2,
            "concurrency": 2,
            "stop": {"rounds": main.args.rounds},
        }
        return library.Condition(method="plain:Steps", select=main.From(), **settings)

    return condition


@pytest.mark.slow
def test_a_run_is_continued_extended_and_kept_with_other_keys(start, monkeypatch, caplog):
    whole = library.run(start("--rounds", "6"), runs="whole")
    monkeypatch.setenv("INTERRUPT", "1")
    assert library.run(start(), library.World(checkpoint=1)).verdict == "INTERRUPTED"
    [cut] = Path("runs").iterdir()
    for name in ("WANDB_API_KEY", "EXPECTED", "NOTIFY", "SMTP_PASSWORD"):
        monkeypatch.setenv(name, "made-up-and-new-" + name.replace("EXPECTED", "WANDB_API_KEY"))
    monkeypatch.setenv("DATABASE", "postgres://me:made-up-new-word@db.invalid/rows")
    resumed = library.run(start(), resume=True)
    assert (resumed.path, resumed.verdict) == (cut, "COMPLETED")
    longer = library.run(start("--rounds", "6"), resume=True).path
    assert (origin_of(RunDir(longer)).extends, model_of(longer)) == (cut.name, model_of(whole.path))
    monkeypatch.delenv("WANDB_API_KEY")
    assert library.run(start(), resume=True).path == cut
    assert [line.split()[2] for line in caplog.messages] == ["resumed,", "extended,", "kept,"]
    assert "args.tracker" in caplog.messages[0]
    assert files_with("made-up") == []


@pytest.mark.slow
def test_a_missing_key_is_an_error_only_where_it_is_used(
    start, project, kernel, monkeypatch, flame
):
    run = str(library.run(start()).path)

    def repeat():
        forget_modules(project), kernel()
        monkeypatch.setattr(sys, "argv", ["flame"])
        return flame("repeat", run)

    assert repeat().exit_code == 0
    monkeypatch.delenv("WANDB_API_KEY")
    assert (used := repeat()).exit_code != 0
    assert "`WANDB_API_KEY`" in used.output
    monkeypatch.delenv("EXPECTED")
    assert repeat().exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    ["script", pytest.param("module", marks=pytest.mark.warns("args.source"))],
    indirect=True,
)
def test_another_database_is_another_run(start, monkeypatch):
    first = library.run(start())
    monkeypatch.setenv("DATABASE", ENVIRONMENT["DATABASE"] + "2")
    assert library.run(start(), resume=True).path != first.path


@pytest.mark.slow
@pytest.mark.real
def test_the_processes_of_a_real_run_get_the_secrets_and_the_other_entries(start):
    condition = start(then="args.first, args.source = 2, 'ftp://me:made' '-up-word@x.invalid'")
    assert library.pair(condition, wait=False, workers=1).verdict == "EQUAL"
    assert files_with("made-up") == []


@pytest.mark.slow
@pytest.mark.parametrize("start", ["script"], indirect=True)
def test_a_script_hears_which_value_has_cost_a_run(start, caplog):
    for first in "12":
        library.run(start("--first", first), resume=True)
    assert (
        caplog.messages[-1]
        .partition(". Computing")[0]
        .endswith(
            "it had other values of `args.first` (1 and 2); if they change no result, list them in"
            " `FLAME_IGNORES`"
        )
    )
    assert library.open_runs().table().notes == [
        "the rows have other values of `args.first` (1 and 2)"
    ]


@pytest.mark.slow_except("dict(entries)", "omegaconf.OmegaConf.create(entries)")
@pytest.mark.parametrize(
    "holder",
    [
        "dict(entries)",
        "collections.namedtuple('Args', entries)(**entries)",
        "dataclasses.make_dataclass('Args', entries, frozen=True)(**entries)",
        "omegaconf.OmegaConf.create(entries)",
        "Plain(entries)",
    ],
)
def test_a_listed_entry_is_withheld_from_any_kind_of_settings(kernel, holder):
    main = kernel()(f"""
import collections, dataclasses, omegaconf, flame
FLAME_IGNORES, entries = ["args.pin"], dict(pin="made-up", lr=0.5)
class Plain:
    def __init__(self, given): vars(self).update(given)
args = {holder}
class Mine(flame.FedAvg):
    def work(self, task, given):
        assert (args["pin"] if type(args) is dict else args.pin).split("-") == ["made", "up"]
        return flame.FedAvg.work(self, task, given)
""")
    assert library.run(library.Condition(method=main.Mine(), stop={"rounds": 1})).commits == 1
    assert files_with("made-up") == []


class WithKey(library.FedAvg):
    api_key: str = "made up"


TYPED = "Made0Up1Key2For3This4Test5Only6"


class WithText(library.FedAvg):
    text: str | list[str] = ""


@pytest.mark.parametrize(
    ("method", "name"),
    [
        (WithKey(), "api_key"),
        (WithText(text="Bearer made-up-4711"), "text"),
        (WithText(text=["a", f"hf_{TYPED}"]), "text"),
        (WithText(text="ftp://me:word@host"), "text"),
    ],
)
def test_a_key_among_the_settings_is_refused(tmp_path, monkeypatch, method, name):
    monkeypatch.setenv("MY_API_KEY", "made-up-4711")
    with pytest.raises(ConfigError, match=f"`method.{name}` has a key"):
        library.run(library.Condition(method=method, stop={"rounds": 1}), runs=tmp_path / "runs")
    assert not (tmp_path / "runs").exists()


@pytest.mark.parametrize(
    ("variable", "name", "text"),
    [
        ("MODEL_KEY", "model_key", "MobileNetV3Small"),
        ("POSTGRES_PASSWORD", "source", "postgres"),
        ("REVISION", "revision", "0a1b2c3d4e5f6a7b8c9d0a1b2c3d4e5f6a7b8c9d"),
        ("OTHER", "api_key", "WANDB_API_KEY"),
        ("OTHER", "model", "hf_bert-base-uncased"),
    ],
)
def test_a_setting_that_only_resembles_a_key_is_none(monkeypatch, variable, name, text):
    monkeypatch.setenv(variable, text)
    assert not Secrets().are_in_setting(name, text)


@pytest.mark.parametrize(
    ("line", "has_key"),
    [
        ('HF_TOKEN = "{}"', True),
        ("password: str = '{}'", True),
        ('os.environ["WANDB_API_KEY"] = "{}"', True),
        ('login(token="{}")', True),
        ('HEADERS = dict(auth="Bearer ghp_{}")  # or sk-proj-{}', True),
        ('URL = "postgres://me:{}@db.invalid"', True),
        ('revision = "{}"', False),
        ('model_key = "MobileNetV3SmallWithBatchNormalization"', False),
        ('NAMES = dict(api_key="WANDB_API_KEY")', False),
        ('URL = f"postgres://me:{the_password}@db.invalid"', False),
    ],
)
def test_a_typed_key_is_taken_out_of_a_source_and_put_back(line, has_key):
    source = line.replace("{}", TYPED)
    copy = without_keys(source)
    assert TYPED not in copy if has_key else copy == source
    assert (without_keys(copy), with_keys(copy, f"edited = True\n{source}")) == (copy, source)


NAMED = f"""
import os, flame
HF_TOKEN, NOTIFY = "hf_{TYPED}", os.getenv("SLACK_HOOK")
HOOKS = [NOTIFY]
DATASET, JOB = os.getenv("DATASET"), "handwriting"

class Mine(flame.FedAvg):
    dataset: str | None = DATASET

    def correct_gradient(self, gradient, x, given):
        if os.path.exists("use keys"):
            assert HF_TOKEN.endswith("Only6") and "ghp_{TYPED}".endswith("Only6")
            assert NOTIFY.endswith("1")
        return gradient * len(JOB) / (len(DATASET) if DATASET else 1)
"""


@pytest.fixture(params=["script", "module"])
def named(request, project, kernel, monkeypatch):
    """A run of code that has typed keys, and names variables of the environment."""
    monkeypatch.setenv("FLAME_IGNORES", "use keys")
    monkeypatch.setenv("SLACK_HOOK", "made-up-hook-1")
    monkeypatch.setenv("DATASET", "digits-of-1998")
    monkeypatch.setenv("SLURM_JOB_NAME", "handwriting")
    (file := Path("named.py").absolute()).write_text(NAMED)
    Path("use keys").touch()
    method = "named:Mine"
    if request.param == "script":
        main = kernel()(f"__file__ = {str(file)!r}")
        exec(compile(NAMED, str(file), "exec"), vars(main))
        method = main.Mine()
    run = library.run(library.Condition(method=method, stop={"rounds": 1}))
    Path("use keys").unlink()
    forget_modules(project), kernel()
    return run.path


@pytest.mark.slow
def test_named_variables_and_typed_keys_are_not_stored_but_settings_are(named, flame, monkeypatch):
    assert files_with(TYPED, "made-up") == []
    assert RunDir(named).condition.method.dataset == "digits-of-1998"
    monkeypatch.delenv("SLURM_JOB_NAME")
    monkeypatch.delenv("SLACK_HOOK")
    Path("named.py").unlink()
    assert flame("repeat", str(named)).exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize("named", ["module"], indirect=True)
def test_the_copy_of_a_module_gets_its_keys_from_the_file(named, flame):
    Path("named.py").write_text(NAMED + "edited = bool(1)")
    Path("use keys").touch()
    with pytest.warns(UserWarning, match="you have edited"):
        assert library.run(RunDir(named).repeatable).verdict == "COMPLETED"


@pytest.mark.slow
def test_no_other_value_of_a_named_variable_stands_for_the_runs(named, flame, monkeypatch):
    monkeypatch.setenv("DATASET", "speech-of-2018")
    repeated = flame("repeat", str(named))
    assert repeated.exit_code != 0
    assert "`DATASET` as it was" in " ".join(repeated.output.split())


KEY = "MadeUp0123456789ab"
READS = """
import flame, os, pathlib
{definition}
class Mine(flame.FedAvg):
    def correct_gradient(self, gradient, x, given):
        return gradient * len(str({name})) / 1000
"""


@pytest.mark.slow
@pytest.mark.parametrize("place", ["script", "module", "environment"])
@pytest.mark.parametrize(
    ("name", "text", "is_withheld"),
    [
        ("second_pass", "label_flip", False),
        ("BANDPASS", "butterworth", False),
        ("tokens_file", f"{KEY}.txt", False),
        ("model_key", "distilbert-base-uncased", False),
        ("monkey", KEY, False),
        ("hub_token", f"hf_{KEY}", True),
    ],
)
def test_one_rule_withholds_and_a_changed_text_is_noticed(
    project, kernel, monkeypatch, caplog, recwarn, place, name, text, is_withheld
):
    variable = name.upper() if place == "environment" else "GIVEN"
    source = READS.format(definition=f"{name} = os.environ['{variable}']", name=name)
    Path("reads.py").write_text(source)

    def run_with(value):
        monkeypatch.setenv(variable, value)
        forget_modules(project)
        method = kernel()(source).Mine() if place == "script" else "reads:Mine"
        return library.run(library.Condition(method=method, stop={"rounds": 1}), resume=True).path

    is_kept = run_with(text) == run_with(text[:-1] + "2")
    assert is_kept == (is_withheld and place == "environment")
    assert name in " ".join([*caplog.messages, *(str(each.message) for each in recwarn)])
    may_be_key = place == "environment" and KEY in text
    assert bool(files_with(text)) != (is_withheld or may_be_key or place != "script")


@pytest.mark.slow
@pytest.mark.parametrize(
    "definition",
    [
        "VALUE = ['why does ftp://me:word@host fail']",
        "VALUE = [('ftp://me:word@host', label) for label in range(20)]",
        "VALUE, FLAME_IGNORES = 'parts', ['VALUE']",
        "VALUE, FLAME_IGNORES = pathlib.Path('not yet'), ['VALUE']",
        "VALUE, FLAME_IGNORES = [0, 1.5], ['VALUE']",
    ],
)
def test_data_and_ignored_paths_and_numbers_are_stored(kernel, flame, definition):
    main = kernel()(READS.format(definition=definition, name="VALUE"))
    run = library.run(library.Condition(method=main.Mine(), stop={"rounds": 1}))
    kernel()
    assert flame("repeat", str(run.path)).exit_code == 0


@pytest.mark.parametrize(
    ("name", "text", "is_withheld"),
    [
        ("DB_PASS", "made-up-word", True),
        ("PGPASS", "made-up-4711", True),
        ("SECRET_OF_APP", "made-up-4711", True),
        ("HF_TOKEN_WRITE", "hf_madeUp0123456789", True),
        ("SERVICE_KEY", "00000000-1111-2222-3333-444444444444", True),
        ("MODEL_KEY", "mlp_tanh_32", False),
        ("BYPASS", "never-at-all", False),
    ],
)
def test_what_may_be_a_key_is_in_no_pickle(name, text, is_withheld, monkeypatch):
    monkeypatch.setenv(name, text)
    assert (Secrets().persistent_id(f"login {text}") is not None) == is_withheld


@pytest.mark.parametrize("shape", [str, lambda key: ("me", key), lambda key: [[key], "a" * 20]])
def test_such_a_key_is_compared_unseen(shape, monkeypatch):
    def text(key):
        texts = ValueTexts("db", "DB", {"login": shape(key)}, Path.cwd(), Secrets()).texts
        return ValueText.parse(texts["DB.login"])

    key = "made\\up-1"
    unmarked = text(key)
    monkeypatch.setenv("DB_PASS", key)
    assert "made" not in str(today := text(key))
    assert not today.differs_from(unmarked)
    monkeypatch.setenv("DB_PASS", "made-up-2")
    assert today.differs_from(text("made-up-2"))
