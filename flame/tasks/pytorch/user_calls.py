"""Calls the functions of a `flame.Task`, and reports their errors with file and line."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from flame.core.rng import derive
from flame.errors import ConfigError
from flame.policies.policy import SettingError
from flame.system.tracebacks import hint_on_devices, user_line
from flame.tasks.pytorch.data.samples import Unreadable


class UserTask:
    """base: `flame.Task`. seed: of the data, which are the same for all seeds of a study."""

    def __init__(self, task: Any, base: type) -> None:
        self.task, self._base, self.name = task, base, str(task.type)
        self.seed = derive(0, self.name)

    def own(self, part: str) -> Any:
        """Return a function of the task; None if it is the default."""
        found = getattr(self.task, part, None)
        is_default = getattr(found, "__func__", None) is getattr(self._base, part, self)
        return found if callable(found) and not is_default else None

    def call(self, part: str, *args: Any) -> Any:
        """Call a function of the task. Raises ConfigError."""
        if not callable(getattr(self.task, part)):
            what = f"has a hyperparameter `{part}`, which hides the function of that name"
            raise self.wrong(what, f"give it another name, such as `my_{part}`")
        if part in ("model", "train", "test") and not self.own(part):
            about = str(getattr(self._base, part).__doc__).partition("\n")[0]
            raise self.wrong(f"has no `{part}`", f"add `def {part}(self)`: {about}")
        with self.blame(f"`{part}({args[0]})`" if part.startswith("client_") else f"`{part}`"):
            return getattr(self.task, part)(*args)

    def wrong(self, what: str, remedy: str) -> ConfigError:
        """Return an error about this task."""
        return ConfigError(f"`task: {self.name}` {what}", remedy)

    @contextmanager
    def blame(self, where: str, remedy: str = "") -> Iterator[None]:
        """Turn errors into a ConfigError. remedy: for one that no line of the user's raised."""
        try:
            yield
        except Unreadable as error:
            raise self.wrong(error.what, error.hint) from None
        except SettingError as error:
            hint = f"{error.hint}. See {user_line(error, [self.task])}"
            raise self.wrong(f"fails in {where}: {error.what}", hint) from error
        except ConfigError:
            raise
        except Exception as error:  # user code may raise anything
            line = user_line(error, [self.task])
            hint = f"see {line}" if line else remedy or "see docs/tasks.md for what it may return"
            said = f"{type(error).__name__}: {error}"
            hint += hint_on_devices(error)
            raise self.wrong(f"fails in {where}: {said}", hint) from error
