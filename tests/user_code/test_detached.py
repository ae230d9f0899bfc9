"""A notebook hears when an edit of a module discards what it sets there."""

import warnings
from pathlib import Path

import pytest

from flame.user_code.importer import import_current
from flame.user_code.module_values import ValuesWarning
from tests.user_code.conftest import edit


@pytest.fixture(params=["cfg = types.SimpleNamespace(attackers=0)", "class cfg: attackers = 0"])
def cell(request, kernel):
    Path("setup_of_study.py").write_text(f"import types\n{request.param}\ndef unused(): return 1")
    import_current(["setup_of_study"])
    (execute := kernel())("from setup_of_study import cfg")
    edit("setup_of_study.py", "return 1", "return 22")
    return execute


def test_a_value_that_was_set_before_the_new_import_is_named(cell):
    cell("cfg.attackers = 3")
    with pytest.warns(ValuesWarning, match="changed `setup_of_study.cfg.attackers`"):
        import_current(["setup_of_study"])


def test_a_value_that_is_set_in_the_old_object_is_named(cell):
    with warnings.catch_warnings(action="error"):
        import_current(["setup_of_study"])
        cell("cfg.attackers = 3")
        with pytest.warns(ValuesWarning, match="don't see the change of `cfg.attackers`"):
            import_current(["setup_of_study"])
        cell("from setup_of_study import cfg; cfg.attackers = 3")
        import_current(["setup_of_study"])
