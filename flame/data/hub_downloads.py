"""Files from the Hugging Face hub, kept in its own cache.

Other programs fill that cache too, each with the files that it needs: after loading a tokenizer it
has a model's folder, but no weights. So a folder counts only if its files are complete.
"""

import json
import re
from collections.abc import Sequence
from pathlib import Path
from textwrap import shorten

from flame.errors import ConfigError
from flame.system.quoting import shell_line

NAME = re.compile(r"(\w[\w.-]*/)?\w[\w.-]*(@\w[\w./-]*)?")
"""`owner/model@revision`; owner and revision may be left out."""
VOCABULARY = ("tokenizer.json", "vocab*", "merges.txt", "*.model")
TOKENIZER = ("tokenizer*", "special_tokens_map.json", "added_tokens.json", *VOCABULARY)
FILES = ("config.json", "*.safetensors", "*.safetensors.index.json", *TOKENIZER)
"""The files that the digest of a model covers. Stored runs have that digest."""
PREPROCESSOR = ("preprocessor_config.json", "processor_config.json")
SMALL_FILES = (
    *("config.json", "generation_config.json", "chat_template.*", *PREPROCESSOR, *TOKENIZER),
    # What the tokenizers of single families read, such as those of BERTweet and Marian.
    *("*vocab.json", "*.codes", "*.spm", "*.tokenizer", "dict.txt", "tekken.json", "word_*.json"),
    *("byte_maps.json", "emoji.json", "normalizer.json"),
)
"""All that transformers loads beside the weights."""
CHECKPOINTS = ("model.safetensors", "pytorch_model.bin")
"""transformers loads the first that there is, whole or in shards. Of a pickle it reads only the
tensors. Other weights in a repository are copies for other libraries.
"""


def cached_model(name: str, needs: Sequence[str] = VOCABULARY) -> Path | None:
    """Return the folder of a model if this machine has its weights, and a file like `needs`."""
    from huggingface_hub import snapshot_download
    from huggingface_hub.errors import LocalEntryNotFoundError

    folder = _cached_folder(name)
    if folder is None or not _has_weights(folder):
        return None
    try:  # the library knows what else is missing, if it has kept the list of files
        snapshot_download(
            name.partition("@")[0],
            revision=folder.name,
            allow_patterns=[*SMALL_FILES],
            ignore_patterns="*/*",
            local_files_only=True,
        )
    except LocalEntryNotFoundError:
        return None
    return folder if any(any(folder.glob(each)) for each in needs) else None


def download_model(name: str) -> Path:
    """Return the folder of a model, after downloading what it lacks. Raises ConfigError."""
    repository, _, revision = name.partition("@")
    had = _cached_folder(name)
    usable = had if had is not None and _has_weights(had) else None
    if usable is not None:  # earlier runs may have used these weights: don't move on to newer ones
        revision = usable.name
    try:
        folder = _download("model", repository, revision, SMALL_FILES)
        _download_weights(repository, folder)
    except ConfigError:
        if usable is None:
            raise
        return usable
    if not (_has_weights(folder) and (folder / "config.json").exists()):
        raise ConfigError(
            f"the model `{name}` can't be downloaded: no config.json with weights for torch"
            " (model.safetensors or pytorch_model.bin) has arrived",
            "check the network and HF_HUB_OFFLINE, and that transformers can load this model",
        )
    return folder


def _download_weights(repository: str, folder: Path) -> None:
    for checkpoint in CHECKPOINTS:
        _download("model", repository, folder.name, [checkpoint, f"{checkpoint}.index.json"])
        if files := _files_of(checkpoint, folder):
            _download("model", repository, folder.name, files)
            return


def download_dataset(name: str, files: Sequence[str]) -> Path:
    """Return the folder with the files of a data set that match. Raises ConfigError."""
    return _download("dataset", name, "", files)


def _download(kind: str, name: str, revision: str, files: Sequence[str]) -> Path:
    from huggingface_hub import snapshot_download

    try:
        folder = snapshot_download(
            name,
            repo_type=kind,
            revision=revision or None,
            allow_patterns=[*files],
            ignore_patterns="*/*" if kind == "model" else None,
        )
    except Exception as error:  # of the network, the hub or the disk
        why, hint = _explain(error, kind, name, revision)
        raise ConfigError(f"the {kind} `{name}` can't be downloaded: {why}", hint) from error
    return Path(folder)


def _explain(error: Exception, kind: str, name: str, revision: str) -> tuple[str, str]:
    from huggingface_hub import errors

    login = "log in with `hf auth login`, or set HF_TOKEN"
    if isinstance(error, errors.GatedRepoError):
        return "it is gated", f"accept its terms at https://huggingface.co/{name}, then {login}"
    if isinstance(error, errors.RevisionNotFoundError):
        return f"it has no revision `{revision}`", "give a branch, a tag or a commit after `@`"
    if isinstance(error, errors.RepositoryNotFoundError):
        return (
            "there is no such folder here, and Hugging Face shows nothing of that name",
            f"check the name; if it is private, {login}",
        )
    # The library calls a file missing whatever has kept the hub from giving it.
    if isinstance(answer := error.__cause__ or error, errors.HfHubHTTPError):
        status = answer.response.status_code
        hints = {
            403: f"check your proxy and your token's rights, or {login}",
            429: f"wait, or {login}",
        }
        return f"the hub answered with status {status}", hints.get(status, "try again later")
    if isinstance(error, errors.LocalEntryNotFoundError | errors.OfflineModeIsEnabled):
        words = ["hf", "download", name]
        words += ["--revision", revision] if revision else []
        words += ["--repo-type", kind] if kind != "model" else []
        return (
            "it isn't in the cache, and the network is down or HF_HUB_OFFLINE is set",
            f"fetch it beforehand with `{shell_line(words)}` on a host that is online and has the"
            " same HF_HOME, such as a login node; or copy it here and give its directory",
        )
    return (
        shorten(str(error), 200, placeholder=" ..."),
        "check the name and the network, or copy it here and give its directory",
    )


def _cached_folder(name: str) -> Path | None:
    from huggingface_hub import try_to_load_from_cache
    from huggingface_hub.errors import HFValidationError

    repository, _, revision = name.partition("@")
    try:
        found = try_to_load_from_cache(repository, "config.json", revision=revision or None)
    except HFValidationError:  # the download says what is wrong with the name
        return None
    return Path(found).parent if isinstance(found, str) else None


def _has_weights(folder: Path) -> bool:
    """Whether the checkpoint that transformers would choose is there, with all its shards."""
    files = next(filter(None, (_files_of(each, folder) for each in CHECKPOINTS)), [])
    return bool(files) and all((folder / file).exists() for file in files)


def _files_of(checkpoint: str, folder: Path) -> list[str]:
    """Return the checkpoint itself, or else the shards that its index lists, if there is one."""
    if (folder / checkpoint).exists():
        return [checkpoint]
    try:
        index = json.loads((folder / f"{checkpoint}.index.json").read_bytes())
        return sorted({*index["weight_map"].values()})
    except OSError, ValueError, KeyError:
        return []
