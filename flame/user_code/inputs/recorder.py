"""Records the files and variables that a run's code reads, as a compiler records its headers.

A file that the run writes is an output, and no input. The files that a dataset reads sample by
sample, and huge files of data, are left out, since the digests of the data cover them.
"""

import os
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from glob import escape
from pathlib import Path
from types import CodeType
from typing import NamedTuple

import psutil

from flame.user_code.inputs import record as inputs
from flame.user_code.inputs.access_hooks import WRITING, Use, watched_by
from flame.user_code.inputs.record import (
    CALLED,
    FOLDER,
    MISSING,
    UNSTEADY,
    Input,
    Record,
    look_at,
    stamp_of,
)
from flame.user_code.secrets import listed_names

Key = tuple[str, str, bool]
READ_BY: dict[Key, tuple[Input, list[CodeType]]] = {}
"""The last state in which this process has read each input, and the user's functions that did."""
UNUSED: list[Collection[str]] = [()]
"""For each running copy of code, innermost last, the functions that its digest leaves out."""


class Handover(NamedTuple):
    """What another process needs to record inputs for a run. run: its folder, once that exists."""

    run: Path | None = None
    ignored: Sequence[str] = ()


class InputRecorder:
    """Collects the files and variables that the user's code uses in this process.

    seen: the inputs so far, by the kind of access, the name, and whether they are data.
    inherited: the inputs that earlier runs have read into a cache (`cached_inputs`).
    """

    def __init__(self, run: Path | None = None) -> None:
        self.run, self.ignored, self._folder = run, ignored_names(), os.getcwd()
        self.seen: dict[Key, Input] = {}
        self.inherited: list[Input] = []
        self._unseen: list[Input] = []
        self._taken, self._pid = 0, os.getpid() if run is None else None

    def __call__(self, use: Use) -> None:
        if use.how == CALLED:
            self.add([Input(CALLED, use.name)] if use.name in UNUSED[-1] else [])
            return
        if use.purpose == "rows" and use.how not in WRITING and use.name[0] != "$":
            return
        is_data, name = use.purpose in ("data", "rows"), inputs.portable(use.name)
        how = "written" if use.how in WRITING else use.how
        if name[0] != "$" and os.getcwd() != self._folder:
            name = os.path.abspath(name)
        if (how, name, is_data) in self.seen or (
            is_data and how in ("probed", "listed", "pattern")
        ):
            return
        if how != "written" and self.ignored and inputs.is_ignored(name, self.ignored):
            return
        found = self._of_variable(use) if name[0] == "$" else _of_file(how, name, use)
        new = [each._replace(is_data=is_data) for each in found]
        READ_BY.update({_key(each): (each, use.callers) for each in new if how != "written"})
        self.add(new)

    def _of_variable(self, use: Use) -> Iterator[Input]:
        name = use.name[1:]
        if use.how == "written":
            yield Input("written", use.name, inputs.digest_of_variable(name, use.value))
        elif use.purpose != "code" and os.path.exists(os.environ.get(name, "")):
            return  # the variable only says where the data are, and these have their own digests
        elif not any(("written", use.name, is_data) in self.seen for is_data in (False, True)):
            yield look_at("read", use.name)

    def add(self, found: Iterable[Input]) -> None:
        new = {_key(each): each for each in found if _key(each) not in self.seen}
        self.seen |= new
        if self.run is None or not new:
            return
        own = inputs.OF_PROCESSES.replace("*", str(os.getpid()))
        try:
            with open(self.run / (inputs.NAME if os.getpid() == self._pid else own), "ab") as file:
                file.write(inputs.lines_of(new.values()))
        except OSError:  # an incomplete record could let an outdated run be reused
            with suppress(OSError):
                (self.run / inputs.NAME).unlink()

    def take_new(self) -> list[Input]:
        """Return the inputs since the last call, which a remote process sends to the launcher."""
        new, self._taken = [*self.seen.values()][self._taken :], len(self.seen)
        return new

    def begin(self, run: Path, homes: Mapping[str, str], earlier: Iterable[Input] = ()) -> None:
        """Write the inputs so far into the run's folder, and from now on each new one.

        earlier: the inputs that a resumed run has recorded before.
        """
        names = {each.name for each in self.seen.values()}
        self.add(each for each in self.inherited if each.name not in names)
        self._unseen = [Input("written", name) for name in _written_unseen(run)]
        _replace(run, Record(homes, self.ignored, [*self._unseen, *earlier, *self.seen.values()]))
        self.run, self._pid = run.absolute(), os.getpid()

    def end(self) -> None:
        """Join the inputs that all processes of the run have recorded into one file."""
        run, self.run = self.run, None
        if run is not None and (record := inputs.read_record(run)) is not None:
            found = dict.fromkeys(settled([*dict.fromkeys(record.inputs)]))
            _replace(run, record._replace(inputs=[it for it in found if it not in self._unseen]))


_recorders: list[InputRecorder] = []
_sent_names: list[str] = []


@contextmanager
def recording(recorder: InputRecorder) -> Iterator[None]:
    """Send all accesses to this recorder alone, even while another run's is open."""

    def listen(use: Use) -> None:
        if _recorders[-1] is recorder:
            recorder(use)

    _recorders.append(recorder)
    try:
        with watched_by(listen) as is_whole:
            if UNUSED[-1]:  # an earlier run may have called the same functions
                sys.monitoring.restart_events()
            recorder.add([] if is_whole else [Input("unwatched", "")])
            yield
    finally:
        _recorders.remove(recorder)


def current_recorder() -> InputRecorder | None:
    return _recorders[-1] if _recorders else None


def handover() -> Handover:
    recorder = current_recorder()
    return Handover(recorder.run, recorder.ignored) if recorder else Handover(None, ignored_names())


def take_over(sent: Handover) -> InputRecorder:
    """Return the recorder of a process that another one has sent code to."""
    _sent_names[:] = sent.ignored
    return InputRecorder(sent.run if sent.run and (sent.run / inputs.NAME).exists() else None)


def ignored_names() -> list[str]:
    """Return what the user's code and the environment list in `FLAME_IGNORES`."""
    return sorted({*(name for _, name in listed_names()), *_sent_names})


def _key(each: Input) -> Key:
    return each.how, each.name, each.is_data


def _written_unseen(run: Path) -> list[str]:
    """Return outputs that no hook sees: the run's folder, and on Linux the open log files."""
    names = {str(run), os.path.realpath(run)}
    with suppress(psutil.Error, OSError):
        held = psutil.Process().open_files()
        names.update(each.path for each in held if getattr(each, "mode", "") in ("a", "a+", "w"))
    return sorted(names)


def _replace(run: Path, record: Record) -> None:
    record.write(run)
    for file in run.glob(inputs.OF_PROCESSES):
        file.unlink()


def _of_file(how: str, name: str, use: Use) -> Iterator[Input]:
    if not (
        inputs.is_users_file(name) or (use.is_direct and inputs.is_shared_with_libraries(name))
    ):
        return
    if how == "written":  # an older folder may hold inputs too
        yield from [] if os.path.isdir(name) else [Input(how, name, "", stamp_of(name))]
    elif how == "pattern":
        yield look_at(how, name)
    elif "*" in name:
        yield look_at("pattern", name)
        yield from (look_at(how, file) for file in inputs.matches(name))
    elif use.purpose == "code" or inputs.size_in(stamp_of(name)) <= inputs.HUGE_BYTES:
        yield look_at(how, name)


# ---- at the end of a run


def outputs_among(found: Collection[Input]) -> "Outputs":
    names = (each.name for each in found if each.how in ("written", "updated"))
    return Outputs({os.path.abspath(name) for name in names if name[0] != "$"})


class Outputs(NamedTuple):
    """The files that a run has written, and the folders that it has made."""

    paths: set[str]

    def explain(self, each: Input) -> bool:
        """Whether the run itself has written this input, or a file in it or matching it."""
        if not self.paths or each.is_variable:
            return False
        path = os.path.abspath(each.name)
        if each.how == "pattern":
            loosely = path.replace("**" + os.sep, "")  # a quick test, whose `*` crosses folders
            near = (Path(it) for it in self.paths if fnmatch(it, loosely))
            if any(part.full_match(path) for it in near for part in (it, *it.parents)):
                return True
        is_folder = each.how == "probed" and each.digest in (FOLDER, MISSING)
        if is_folder and any(it.startswith(path + os.sep) for it in self.paths):
            return True
        folders = () if each.digest == MISSING else Path(path).parents  # the user may add it later
        return not self.paths.isdisjoint([path, *map(str, folders)])


def settled(found: list[Input]) -> Iterator[Input]:
    """Yield a finished run's record: its outputs apart, and a folder as the files in it."""
    yield from (each for each in found if each.is_variable or each.how == CALLED)
    files = [each for each in found if not (each.is_variable or each.how == CALLED)]
    written = _written(files)
    yield from (each for each in written if os.path.exists(each.name))
    outputs, read = outputs_among(written), {it.name for it in files if it.how != "probed"}
    kinds = {_kind(each.name) for each in files if each.digest != FOLDER}
    for each in files:
        if each.how in ("written", "updated") or outputs.explain(each):
            continue
        if each.digest == FOLDER and each.how != "probed":
            yield from (it for it in _inside(each, kinds) if not outputs.explain(it))
        elif inputs.digest_now(each) in (each.digest, MISSING):
            if each.how != "named" or each.digest != MISSING:
                yield each._replace(how="read") if each.how == "named" else each
        elif each.digest != MISSING or each.name not in read:  # else a subprocess has made it
            yield each._replace(digest=UNSTEADY, is_settled=False)


def _written(files: list[Input]) -> list[Input]:
    """Return the files that a run has changed. A call such as `wandb.save` may change none."""
    first = {each.name: each for each in reversed(files) if each.how != "probed"}
    read = {each.name for each in files if each.how == "read"}
    written = {}
    for each in files:
        may_write = each.how == "written" or (each.how == "named" and each.name not in read)
        is_new = each.how == "written" and not each.stamp
        if each.how == "updated" or is_new or (may_write and stamp_of(each.name) != each.stamp):
            before = first[each.name]
            was_read = before.how == "updated" or (before.how == "read" and before.stamp)
            written[each.name] = Input("updated" if was_read else "written", each.name)
    return [*written.values()]


def _kind(file: str) -> tuple[str, str]:
    return os.path.dirname(os.path.abspath(file)), os.path.splitext(file)[1]


def _inside(folder: Input, kinds: set[tuple[str, str]]) -> Iterator[Input]:
    """Yield the files and patterns by which a folder that the run has used is compared.

    kinds: the folder and the ending of each file that the run was seen to touch.
    """
    path, start = os.path.abspath(folder.name), escape(folder.name)
    is_project = Path.cwd().is_relative_to(path)
    if folder.how == "listed":  # a new file counts if the run has read others like it
        endings = {ending for home, ending in kinds if home == path and ending}
        is_seen = any(Path(home).is_relative_to(path) for home, _ in kinds)
        for ending in endings or ([] if is_project or is_seen else [""]):
            yield look_at("pattern", os.path.join(start, f"*{ending}"))
    elif folder.how == "read" and not (folder.is_data or is_project):
        is_seen = any(Path(home).is_relative_to(path) for home, _ in kinds)
        files = filter(os.path.isfile, inputs.matches(os.path.join(start, "**")))
        unseen = [it for it in files if not is_seen or it.endswith(inputs.COMPILED_FORMATS)]
        yield from (look_at("read", file) for file in unseen)
        for ending in {os.path.splitext(file)[1] for file in unseen}:
            yield look_at("pattern", os.path.join(start, "**", f"*{ending}"))
