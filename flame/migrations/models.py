"""The digest by which data sets of version 0.1 name a pretrained model."""

from hashlib import blake2b, file_digest
from pathlib import Path

from flame.folders import in_order


def first_digest(folder: Path) -> str:
    """Return the digest that version 0.1 gave the model in a folder."""
    hasher = blake2b(digest_size=16)
    for path in in_order(folder.iterdir()):
        if path.suffix in (".safetensors", ".bin", ".json", ".txt", ".model"):
            with path.open("rb") as file:
                hasher.update(f"{path.name} {file_digest(file, 'sha256').hexdigest()}\n".encode())
    return hasher.hexdigest()
