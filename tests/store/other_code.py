"""Lets flame believe that one of its files was edited, without editing it."""

import shutil
from contextlib import contextmanager
from unittest.mock import patch

from flame.launch.resumption import reuse_decision
from flame.store import flame_code
from flame.system import flame_source
from flame.system.flame_source import ROOT, running_source

POLICY = "flame/policies/rate/felix.py"


def vouch_for_all(monkeypatch):
    """Act as a user who gives each mark."""
    found = reuse_decision.change_since
    monkeypatch.setattr(reuse_decision, "change_since", lambda *its: found(*its)._replace(mark=""))


@contextmanager
def edited_flame(file=POLICY, addition=b"LIMIT = 2\n"):
    """The runs that are made inside were made with other code than those outside."""
    source = {**running_source(), file: running_source()[file] + addition}
    flame_code.todays_code.cache_clear()
    try:
        with (
            patch.object(flame_code, "running_source", lambda: source),
            patch.object(flame_source, "running_source", lambda: source),
        ):
            yield
    finally:
        flame_code.todays_code.cache_clear()


@contextmanager
def source_on_disk(folder):
    """flame looks for later edits in a copy of itself, which this makes in the folder."""
    shutil.copytree(ROOT, folder / "flame", ignore=shutil.ignore_patterns("__pycache__"))
    with patch.multiple("flame.system.flame_source", ROOT=folder / "flame", _LATER=[]):
        yield
