"""Keeps the data of a user's code outside of the runs, and once for all of them.

Each file in `data/arrays` is named by its digest. If that folder can't be written, the user's state
folder takes its place. A large array has a file of its own. All processes of a run map it
privately, so they share its memory, and what one of them writes stays its own.
"""

import mmap
import sys
from contextlib import suppress
from importlib import import_module
from io import BytesIO
from os.path import isfile
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
from blake3 import blake3

from flame.errors import ConfigError, Misfit
from flame.folders import data_folder, state_folder
from flame.system.durable_files import write_durably

FOLDER = "arrays"
LARGE = 4 << 20
"""Bytes from which an array has a file of its own."""


class MissingFile(Misfit):
    """A file that a run names is missing or changed."""

    def __init__(self, file: Path) -> None:
        self.what = f"`{file}` has data of the run's code, and is missing or changed"
        self.hint = "copy it there, name its folder's parent in FLAME_DATA, or run the script again"
        self.args = (file,)


def store(content: memoryview) -> Path:
    """Return the file that has these bytes. Raises ValueError if none can be written."""
    name = blake3(content).hexdigest()
    for folder in (data_folder, state_folder):
        with suppress(OSError, RuntimeError):  # the latter if the user has no home
            file = (folder() / FOLDER / name).absolute()
            try:
                mapped(file)
            except MissingFile:
                write_durably(file, content)
            return file
    raise Misfit(
        f"`{data_folder() / FOLDER}` can't be written, and keeps the data of your code",
        "set FLAME_DATA to a folder that can",
    )


def store_if_large(content: memoryview) -> Path | None:
    """Return the file that has these bytes; None if they are few. Raises ValueError."""
    return store(content) if content.nbytes >= LARGE else None


def locate(stored: str) -> Path:
    """Return where a file is that a run names. Its project may have been moved."""
    here = (data_folder() / FOLDER / Path(stored).name).absolute()
    return Path(stored) if isfile(stored) and not isfile(here) else here


def mapped(file: Path) -> memoryview:
    """Return a private view of a file. Raises MissingFile."""
    with suppress(OSError, ValueError), file.open("rb") as opened:
        content = memoryview(mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_COPY))
        if blake3(content).hexdigest() == file.name:
            return content
    raise MissingFile(file)


class MissingData:
    """Stands for a value whose file is missing. Any use but that of its shape is an error."""

    def __init__(
        self, error: MissingFile, name: str, shape: tuple[int, ...] | None, dtype: Any
    ) -> None:
        self._error, self._name, self.dtype = error, name, dtype
        if shape is not None:
            self.shape, self.ndim = shape, len(shape)

    def __len__(self) -> int:
        return self.shape[0]

    def __repr__(self) -> str:
        return f"<{self._name} is missing>"

    def _refuse(self, *_: Any, **__: Any) -> NoReturn:
        what = f"your code reads `{self._name}`, but {self._error.what}"
        raise ConfigError(what, self._error.hint)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("_"):  # a library asks what it is
            raise AttributeError(name)
        self._refuse()

    @classmethod
    def __torch_function__(cls, *call: Any) -> NoReturn:
        arguments = sys.modules["torch"].utils._pytree.tree_leaves(call[2:])
        next(each for each in arguments if isinstance(each, cls))._refuse()

    __array__ = __getitem__ = __iter__ = __contains__ = __call__ = __eq__ = __str__ = _refuse
    __add__ = __sub__ = __mul__ = __truediv__ = __matmul__ = __lt__ = __gt__ = __neg__ = _refuse
    __radd__ = __rsub__ = __rmul__ = __rtruediv__ = __rmatmul__ = __le__ = __ge__ = _refuse
    __hash__ = object.__hash__


def reduce_npz(value: Any) -> Any:
    """Reduce what `np.load` gives for an `.npz` to the file's bytes; None for other values."""
    if type(value) is not np.lib.npyio.NpzFile or not (file := value.zip and value.zip.fp):
        return None
    file.seek(0)
    return _npz, (np.frombuffer(file.read(), np.uint8), value.allow_pickle)


def _npz(content: np.ndarray, allow_pickle: bool) -> Any:
    """Stored pickles call this by its name."""
    return np.load(BytesIO(content.tobytes()), allow_pickle=allow_pickle)


def is_plain_tensor(value: Any) -> bool:
    torch = sys.modules.get("torch")
    if torch is None or type(value) is not torch.Tensor:
        return False
    is_special = value.is_quantized or value.is_nested or value.is_conj() or value.is_neg()
    has_more = value.requires_grad or vars(value)
    return value.is_cpu and value.layout == torch.strided and not (is_special or has_more)


class Storage:
    """The memory of tensors, which is pickled as an array of NumPy."""

    def __init__(self, memory: Any) -> None:
        torch = sys.modules["torch"]
        self.content = torch.empty(0, dtype=torch.uint8).set_(memory).numpy()

    def __reduce__(self) -> tuple[Any, ...]:
        return _memory, (self.content,)

    def view(self, tensor: Any) -> tuple[Any, ...]:
        """Return the reduced form of one of its tensors."""
        return _tensor, (self, tensor.dtype, tensor.storage_offset(), tensor.shape, tensor.stride())


def _memory(content: Any) -> Any:
    """Only torch's own memory is aligned as its kernels prefer it, and can be resized."""
    if isinstance(content, MissingData) or content.nbytes >= LARGE:
        return content
    return import_module("torch").tensor(content)


def _tensor(content: Any, dtype: Any, *view: Any) -> Any:
    """Stored pickles call this by its name. view: offset, shape and strides."""
    if isinstance(content, MissingData):
        missing = MissingData(content._error, content._name, view[1], dtype)
        vars(missing).update(size=lambda at=slice(None): view[1][at], dim=lambda: len(view[1]))
        return missing
    torch = sys.modules["torch"]  # loading `dtype` has imported it
    return torch.empty(0, dtype=dtype).set_(torch.as_tensor(content).untyped_storage(), *view)
