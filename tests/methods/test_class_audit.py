"""The audit warns of unused members, wrong signatures and reserved names, and of nothing else."""

import runpy
from textwrap import indent

import pytest

import flame
from flame.launch.preflight.checks.user_class_audit import Guess, warn_of_classes
from flame.system.warning import Refusal

SCRIPT = """
from typing import Literal
import pydantic
import flame
from flame.launch.preflight.checks.user_class_audit import audit_classes

class Mine(flame.{base}):
{body}
    def _own(self): ...
said = [*audit_classes(Mine)]
"""


def said_of(folder, base, body):
    (file := folder / "mine.py").write_text(SCRIPT.format(base=base, body=indent(body, "    ")))
    return runpy.run_path(str(file))["said"]


@pytest.mark.parametrize(
    ("base", "body", "said"),
    [
        ("Algorithm", "def blend(self, server, updates): ...  # self.blend", "`combine`"),
        ("Algorithm", "def update(self, server, replies): {}.update()", "mean `combine`?"),
        ("Algorithm", "def send(self, client): ...", "def send(self, server, client)"),
        ("Algorithm", "def send(self, client, server): ...", "wrong signature"),
        ("Algorithm", "type: str = 'soft'", "reserved"),
        ("Algorithm", "def personal(self): ...", "reserved"),
        ("FedProx", "mue: float = 1", "did you mean `mu`"),
        ("Task", "learning_rate: float = 1", "`method.lr`"),
        ("Task", "def configure_optimizers(self): ...", "`method.optimizer`"),
        ("Task", "def loss(outputs, y): ...", "def loss(self, outputs, y)"),
        ("Policy", "def after_each_round(self): ...", "never called"),
    ],
)
def test_a_mistake_gets_one_warning(base, body, said, tmp_path):
    (warning,) = said_of(tmp_path, base, body)
    assert said in str(warning)


@pytest.mark.parametrize(
    ("base", "body"),
    [
        ("Algorithm", "def blend(self): ...\ndef fit(self, c, more=1): self.blend()"),
        ("Algorithm", "def blend(self, client): ...\nfit = blend"),
        ("Algorithm", "def blend(self): ...\ndef fit(self, c): getattr(self, c.rule)()"),
        ("Algorithm", "def by_size(self): ...\ndef fit(self, c): getattr(self, f'by_{c}')()"),
        ("Algorithm", "def schedule(self, t): ...\ndef fit(self, c): self.schedule(1)"),
        ("Algorithm", "type: Literal['mine'] = 'mine'\nlr: float = 1\npersonal = True"),
        ("Algorithm", "@pydantic.model_validator(mode='after')\ndef blend(self): ..."),
        ("Task", "breadth: int = 1\ndef model(self): return dict(**self.model_dump())"),
        ("Task", "breadth: int = 1\ndef model(cfg): return dict(**cfg.model_dump())"),
        (
            "Algorithm",
            "def schedule(self): ...\n@property\ndef _rate(self): return self.schedule()",
        ),
        ("Task", "def validation(self): ...\n@staticmethod\ndef loss(a, b): ..."),
        ("Policy", "wants_accuracy: bool = True\ndef choose(self, view, want, state): ..."),
    ],
)
def test_a_right_class_gets_none(base, body, tmp_path):
    assert said_of(tmp_path, base, body) == []


@pytest.mark.parametrize(
    ("base", "body"),
    [
        ("Task", "def loss_fn(self, outputs, y): ..."),
        ("Task", "def client_trains(self, client): ..."),
        ("Algorithm", "def aggregate(self, server, replies): ..."),
    ],
)
def test_no_other_code_lifts_a_refusal(base, body, tmp_path, monkeypatch):
    reads = "def unrelated(self): self.loss_fn, self.client_trains, self.aggregate\n"
    monkeypatch.chdir(tmp_path)
    (tmp_path / "other.py").write_text(reads)
    source = reads + SCRIPT.format(base=base, body=indent(body, "    "))
    (file := tmp_path / "mine.py").write_text(source)
    (said,) = runpy.run_path(str(file))["said"]
    assert isinstance(said, Refusal)


USES = """
import functools, flame
from flame.launch.preflight.checks.user_class_audit import audit_classes

def weighted(task, outputs, y): return task.loss_fn(outputs, y)
def timed(function): return lambda *given: function(*given)

class Parent(flame.Task):
    {}
class Mine(Parent):
    def loss_fn(self, outputs, y): ...
said = [*audit_classes(Mine)]
"""


@pytest.mark.parametrize(
    "use",
    [
        "def metrics(self, outputs, y): return [self.loss_fn(each, y) for each in outputs]",
        "def metrics(self, outputs, y): return weighted(self, outputs, y)",
        "metrics = timed(lambda self, outputs, y: self.loss_fn(outputs, y))",
        "_first = functools.cached_property(lambda self: self.loss_fn)",
        "def metrics(self, outputs, y): return getattr(self, 'loss_fn')(outputs, y)",
    ],
)
def test_a_parent_without_source_may_use_a_member(use):
    exec(USES.format(use), space := {"__name__": __name__})
    assert not [each for each in space["said"] if "loss_fn" in each]


@pytest.mark.parametrize(
    "head", ["blend(self, server, replies)", "fits(self, c)", "schedule(self)"]
)
def test_a_misnamed_function_is_found_whatever_other_classes_read(head, tmp_path):
    other = "class Net:\n  def f(self, n): self.blend, self.fits, self.schedule, getattr(self, n)"
    (warning,) = said_of(tmp_path, "Algorithm", f"def {head}: ...\n{other}")
    assert "never called" in str(warning)


@pytest.mark.parametrize(
    ("base", "body", "is_guess"),
    [
        ("Task", "def names_of_kinds(self): ...", True),
        ("Task", "def sketch(self, client): ...", True),
        ("Task", "breadth: int = 1", True),
        ("Algorithm", "def sketch(self): ...", True),
        ("Task", "def client_trains(self, client): ...", False),
        ("Algorithm", "def blend(self, server, updates): ...", False),
        ("FedProx", "mue: float = 1", False),
    ],
)
def test_only_what_seems_meant_for_flame_is_more_than_a_guess(base, body, is_guess, tmp_path):
    (text,) = said_of(tmp_path, base, body)
    assert isinstance(text, Guess) == is_guess
    assert "remove it" not in str(text)


SUBCLASS = "\nclass Full(flame.Algorithm):\n  def fit(self, client): self.personalise(client)"


@pytest.mark.parametrize(
    ("base", "body", "is_refused"),
    [
        ("Algorithm", "def aggregate(self, server, replies): ...", True),
        ("Algorithm", "def combin(self, a, b): ...", True),
        ("Algorithm", "def schedule(self, server): ...", True),
        ("Algorithm", "def personalise(self, client): ..." + SUBCLASS, False),
        ("Algorithm", "def blend(self, server, updates): ...", False),
        ("Task", "def client_trains(self, client): ...", True),
        ("Task", "def sketch(self, client): ...", False),
        ("Task", "def loss_fn(self, outputs, y): ...", True),
        ("Task", "def loss_fn(self, a, b): ...\ndef loss(self, outputs, y): ...", False),
        ("Task", "epochs: int = 5", False),
    ],
)
def test_only_a_function_that_is_surely_meant_for_flame_is_refused(
    base, body, is_refused, tmp_path
):
    assert any(isinstance(each, Refusal) for each in said_of(tmp_path, base, body)) == is_refused


def test_a_guess_is_logged_and_fails_no_strict_gate(caplog, tmp_path, monkeypatch):
    said_of(tmp_path, "Algorithm", "def sketch(self): ...")
    (tmp_path / "mine.py").rename(tmp_path / "sketching.py")
    monkeypatch.syspath_prepend(tmp_path)
    warn_of_classes(flame.Condition(task="toy", method="sketching:Mine", stop={"rounds": 1}))
    assert "`Mine.sketch` is never called" in caplog.text


@pytest.mark.parametrize(
    ("body", "is_warning"),
    [
        ("epochs: int = 5", True),
        ("batch_size: int = 5", True),
        ("def loss_fn(self, outputs, y): ...", True),
        ("@staticmethod\ndef criterion(outputs, y): ...", True),
        ("def criterion(self, a, b, c): ...\ndef loss(self, outputs, y): ...", False),
        ("patience: int = 5", False),
    ],
)
def test_a_tasks_unused_member_for_training_warns(body, is_warning, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "central.py").write_text("it.epochs, it.batch_size, it.loss_fn, it.criterion")
    (said,) = said_of(tmp_path, "Task", body)
    assert isinstance(said, Guess) != is_warning
