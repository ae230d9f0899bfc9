"""Pretrained language models, from a folder or by their names on Hugging Face.

A model is downloaded when it is first used, and kept in Hugging Face's own cache. Attention is the
eager one, because the default (SDPA) has no forward-mode derivative.
"""

import json
import os
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
from numpy.typing import NDArray

from flame.data.hub_downloads import FILES, NAME, VOCABULARY, cached_model, download_model
from flame.errors import ConfigError
from flame.folders import in_order
from flame.system.annotations import signature
from flame.system.file_digests import sha256_of
from flame.tasks.text.block_tokenizer import TokenizedTexts, tokenize_in_blocks
from flame.tasks.text.data.token_ids import stored_ids

if TYPE_CHECKING:
    from torch import nn

os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")

MINILM = "sentence-transformers/all-MiniLM-L6-v2"
AS_DATA: dict[str, Any] = {"local_files_only": True, "trust_remote_code": False}
"""Options of `from_pretrained`. Without the second it asks whether to run a model's code."""
MODEL_OPTIONS: dict[str, Any] = AS_DATA | {"use_kernels": False}
"""On a GPU, transformers would otherwise replace layers by kernels that it downloads."""

# Version of how weights and texts are read. It is part of the digest, under which results are kept.
LOADING = 3


@dataclass(frozen=True)
class Pretrained:
    """A model's directory; it is loaded only when something needs more than its configuration."""

    path: Path

    @cached_property
    def config(self) -> dict[str, Any]:
        """The contents of config.json. Raises ConfigError where it can't be read."""
        path = self.path / "config.json"
        try:
            return dict(json.loads(path.read_bytes()))
        except (OSError, ValueError, TypeError) as error:
            raise ConfigError(f"`{path}` can't be read: {error}", "copy the model again") from None

    @property
    def kind(self) -> str:
        """Its architecture, such as `bert`."""
        return str(self.config.get("model_type"))

    @property
    def hidden(self) -> int:
        """Width of the last activations. An OPT may project them to that of its embeddings."""
        projected = self.config.get("word_embed_proj_dim")
        return int(projected or self.config.get("hidden_size") or self._sizes.hidden_size)

    @property
    def layers(self) -> int:
        """Number of encoder layers."""
        return int(self.config.get("num_hidden_layers") or self._sizes.num_hidden_layers)

    @property
    def is_encoder_decoder(self) -> bool:
        return bool(self._full_config.is_encoder_decoder)

    @property
    def word_head(self) -> Literal["MaskedLM", "CausalLM"]:
        """How it predicts a word: at a mask, or after a text. Raises ConfigError for neither."""
        from transformers.models.auto import modeling_auto as auto

        is_decoder = self.config.get("is_decoder")
        if not self.is_encoder_decoder:
            if self.kind in auto.MODEL_FOR_MASKED_LM_MAPPING_NAMES and not is_decoder:
                return "MaskedLM"
            if self.kind in auto.MODEL_FOR_CAUSAL_LM_MAPPING_NAMES:
                return "CausalLM"
        raise self.without_words(f"a `{self.kind}` is neither a masked model nor a decoder")

    def without_words(self, why: str) -> ConfigError:
        """Return the error for label words on a model that can't predict them."""
        return ConfigError(
            f"`{self.origin[0]}` has no head that predicts `task.label_words`: {why}",
            "use a model such as `FacebookAI/roberta-base` or `distilbert/distilgpt2`",
        )

    @property
    def origin(self) -> tuple[str, str | None]:
        """Its name and commit on Hugging Face, or else its folder."""
        path = self.path.absolute()
        kind, *name = path.parent.parent.name.split("--")
        if (kind, path.parent.name) == ("models", "snapshots"):
            return "/".join(name), path.name
        return str(path), None

    @property
    def _sizes(self) -> Any:
        return self._full_config.get_text_config()

    @cached_property
    def _full_config(self) -> Any:
        """The configuration with the same names for every architecture; slow to import."""
        from transformers import AutoConfig

        with self.loading("configuration"):
            return AutoConfig.from_pretrained(self.path, **AS_DATA)

    @cached_property
    def digest(self) -> str:
        """Hex blake2b-128 over `LOADING` and digests of weights, configuration and tokenizer."""
        hasher = blake2b(b"%d" % LOADING, digest_size=16)
        for path in in_order(self.path.iterdir()):
            if any(fnmatchcase(path.name, each) for each in (*FILES, "*.bin")):
                hasher.update(f"{path.name} {_sha256(path)}\n".encode())
        return hasher.hexdigest()

    def encoder(self, seed: int = 0) -> "nn.Module":
        """The encoder, float32, in evaluation mode, nothing trainable; of an encoder-decoder model
        only the encoder.

        seed: of weights that no activation depends on, and that the checkpoint needn't have.
        Raises ConfigError when it can't be loaded, or when weights are missing.
        """
        import torch

        with torch.random.fork_rng(devices=[]):
            torch.default_generator.manual_seed(seed)  # `torch.manual_seed` would seed GPUs too
            model, missing, others = self._load()
            if missing and (prefix := _common_prefix(missing, others)):
                model, missing, others = self._load({f"^{re.escape(prefix)}": ""})
        if missing:
            total = len(list(model.parameters()))
            raise ConfigError(
                f"the checkpoint in `{self.path}` lacks {len(missing)} of the {total} tensors of a"
                f" `{self.kind}`, such as `{missing[0]}`"
                + (f"; it has others, such as `{others[0]}`" if others else ""),
                "give a complete checkpoint, whose names are those of its architecture",
            )
        return model.eval().requires_grad_(False)

    def model_with(self, head: str, **options: Any) -> tuple[Any, dict[str, Any]]:
        """Load it with a head such as `CausalLM`, or with none. Also returns which tensors were
        missing, unexpected or mismatched. Raises ConfigError.
        """
        import transformers

        with self.loading("model"):
            kind = getattr(transformers, f"AutoModelFor{head}" if head else "AutoModel")
            model, found = kind.from_pretrained(
                self.path, output_loading_info=True, **options, **MODEL_OPTIONS
            )
        return model, found

    def _load(
        self, names: dict[str, str] | None = None
    ) -> tuple["nn.Module", list[str], list[str]]:
        """The encoder, the names of its tensors that the checkpoint lacks, and the names there that
        the model doesn't have.

        names: patterns of names in the checkpoint, and what they are replaced with.
        """
        model, found = self.model_with(
            "", attn_implementation="eager", dtype="float32", key_mapping=names
        )
        model.config.use_cache = False  # it is for generating text
        whole = dict(model.named_parameters())
        if model.config.is_encoder_decoder:
            model = model.get_encoder()
        if "add_pooling_layer" in signature(type(model).__init__).parameters:
            model.pooler = None  # the mean of the activations stands in its place
        used = {id(each) for each in model.parameters()}
        missing = [
            name
            for name in sorted(found["missing_keys"])
            if id(whole.get(name)) in used and not name.startswith("pooler.")
        ]
        return model, missing, sorted(found["unexpected_keys"])

    def tokenizer(self) -> Any:
        """The tokenizer, which pads and cuts on the right. Raises ConfigError."""
        from transformers import AutoTokenizer

        with self.loading("tokenizer"):
            tokenizer = AutoTokenizer.from_pretrained(self.path, **AS_DATA)
        files = tokenizer.vocab_files_names.values()
        if files and not any((self.path / name).exists() for name in (*files, "tokenizer.json")):
            raise ConfigError(
                f"`{self.path}` has no tokenizer", f"copy {' or '.join(sorted(files))} there"
            )
        if tokenizer.pad_token is None:  # no activation depends on which one pads
            tokenizer.pad_token = tokenizer.eos_token or tokenizer.convert_ids_to_tokens(0)
        tokenizer.padding_side = tokenizer.truncation_side = "right"
        return tokenizer

    def tokenize(
        self, texts: list[str], tokens: int, partners: list[str] | None = None
    ) -> TokenizedTexts:
        """Ids and attention mask (2, n, tokens): cut at `tokens`, padded to it always.

        partners: the second texts of pairs. Their token types come third, if the model has such.
        Raises ConfigError where the tokenizer is missing, or doesn't know the words.
        """
        if (ids := stored_ids(texts, tokens, self.path, self.digest)) is not None:
            return TokenizedTexts(ids, np.zeros(len(texts), np.bool_))  # longer ones are refused
        tokenizer = self.tokenizer()
        encoded, is_cut = tokenize_in_blocks(tokenizer, texts, partners, tokens)
        ids, mask = encoded["input_ids"], encoded["attention_mask"]
        mask[:, 0] = 1  # of a text without any token, too: its mean would be NaN
        self.check_known(ids[mask > 0], tokenizer)  # GPT-2 pads with its unknown token
        has_types = partners and np.any(encoded.get("token_type_ids", 0))
        is_read = has_types and self.config.get("type_vocab_size", 0) > 1
        types = [encoded["token_type_ids"]] if is_read else []
        return TokenizedTexts(np.stack([ids, mask, *types]).astype(np.int32), is_cut)

    def check_known(self, ids: NDArray[np.int32], tokenizer: Any) -> None:
        """Raise ConfigError if most of these tokens stand for unknown words."""
        unknown = np.count_nonzero(ids == tokenizer.unk_token_id)
        if unknown > np.count_nonzero(~np.isin(ids, tokenizer.all_special_ids)):
            raise ConfigError(
                f"the tokenizer of `{self.path}` doesn't know most words of these texts",
                "use a model for their language",
            )

    def check_vocabulary(self, largest_id: int, words: int) -> None:
        """Raise ConfigError unless a model with so many embeddings has one for this token."""
        if largest_id >= words:
            raise ConfigError(
                f"the tokenizer of `{self.path}` has a token {largest_id}, and the model has"
                f" {words} tokens",
                "copy the model's own tokenizer there",
            )

    def try_on(self, encoder: "nn.Module", ids: NDArray[np.int32], mask: NDArray[np.int32]) -> None:
        """Encode the longest of these texts; ids, mask (n, tokens).

        Raises ConfigError where the vocabulary or the positions of the model don't suffice, or
        where it gives no activations.
        """
        import torch

        longest = int(mask.sum(1).argmax())
        text, attended = (torch.tensor(each[longest : longest + 1]) for each in (ids, mask))
        try:
            words, largest = len(encoder.get_input_embeddings().weight), int(ids.max())  # type: ignore[operator]
            if largest < words:
                with torch.no_grad():
                    x = encoder(input_ids=text.long(), attention_mask=attended).last_hidden_state
                if x.shape[-1] == self.hidden:
                    return
        except Exception as error:  # of any kind: its architecture may be for something else
            positions = getattr(self._sizes, "max_position_embeddings", None) or ids.shape[1]
            if isinstance(error, IndexError) or ids.shape[1] > positions:
                raise ConfigError(
                    f"`task.tokens` is {ids.shape[1]}, and `{self.path}` has {positions} positions,"
                    " of which it may keep some for itself",
                    "lower `task.tokens`",
                ) from None
            raise self._unfit(" ".join(str(error).split())[:200]) from error
        self.check_vocabulary(largest, words)
        raise self._unfit(f"its activations are {x.shape[-1]} wide, not {self.hidden}")

    def _unfit(self, why: str) -> ConfigError:
        return ConfigError(
            f"a `{self.kind}` such as `{self.path}` can't encode texts here: {why}",
            "use another language model, such as a BERT or a GPT-2",
        )

    @contextmanager
    def loading(self, part: str) -> Iterator[None]:
        """Turn what the library raises into one sentence, and keep it quiet otherwise."""
        from transformers.utils import logging

        logging.set_verbosity_error()  # type: ignore[no-untyped-call]
        logging.disable_progress_bar()  # type: ignore[no-untyped-call]
        try:
            yield
        except Exception as error:  # its many architectures raise all kinds
            if "trust_remote_code" in str(error):
                raise ConfigError(
                    f"the {part} in `{self.path}` needs code of its own, which flame doesn't run",
                    "load it yourself in a `flame.Task`, with `trust_remote_code=True`",
                ) from None
            said = " ".join(str(error).split())[:200]
            raise ConfigError(
                f"the {part} in `{self.path}` can't be loaded: {said}",
                "give a Hugging Face directory with configuration, weights, and the tokenizer or"
                " the image processor",
            ) from error


def _common_prefix(missing: Sequence[str], others: Sequence[str]) -> str:
    """What stands before the model's names in a checkpoint; nothing where that isn't clear."""
    found = Counter(
        other.removesuffix(name)
        for name in missing
        for other in others
        if other.endswith(f".{name}")
    ).most_common(2)
    return found[0][0] if found and found[0][1] > found[-1][1] * (len(found) - 1) else ""


def locate(model: str, needs: Sequence[str] = VOCABULARY) -> Pretrained:
    """The model in a folder, or of that name on Hugging Face; `minilm` is all-MiniLM-L6-v2.

    `NAME@REVISION` is a branch, a tag or a commit of it.
    Downloads it unless this machine has it, with a file like `needs`. Raises ConfigError.
    """
    path, name = Path(model).expanduser(), MINILM if model == "minilm" else model
    if (path / "config.json").exists():
        found = Pretrained(path)
        if "model_type" not in found.config:
            raise ConfigError(
                f"`{path / 'config.json'}` names no `model_type`", "give the directory of a model"
            )
        return found
    if not NAME.fullmatch(name) or (path.exists() and model != "minilm"):
        raise ConfigError(
            f"`model` is `{model}`, which is neither `minilm` nor a directory with a config.json",
            f"give such a directory, or the name of a model on Hugging Face, such as `{MINILM}`",
        )
    return downloaded(name, needs) or Pretrained(download_model(name))


def downloaded(name: str, needs: Sequence[str] = VOCABULARY) -> Pretrained | None:
    """The model of that name on Hugging Face, if this machine has all of it."""
    folder = cached_model(name, needs)
    return None if folder is None else Pretrained(folder)


def _sha256(path: Path) -> str:
    try:
        return sha256_of(path)
    except OSError as error:
        raise ConfigError(
            f"`{path}` can't be read: {error}", "install or copy the model again"
        ) from None
