"""The data sets that have a usual name. Repositories and columns are those of their cards."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from flame.data.cifar import load_cifar10
from flame.data.digits import load_digits
from flame.data.idx import load_fashion_mnist
from flame.data.text_files import plain_name


@dataclass(frozen=True)
class Benchmark:
    """A well-known data set.

    repository: its name on Hugging Face; None if it needs no download.
    label: the column of its usual classes.
    is_augmented: whether papers crop and flip its images. A mirrored letter is another letter.
    local_copy: returns images and labels of a split, or raises ConfigError if they aren't here.
    """

    repository: str | None
    label: str = "label"
    is_augmented: bool = False
    local_copy: Callable[[Any], tuple[Any, Any]] | None = None


BENCHMARKS = {
    "digits": Benchmark(None, local_copy=load_digits),
    "mnist": Benchmark("ylecun/mnist"),
    "fashion-mnist": Benchmark("zalando-datasets/fashion_mnist", local_copy=load_fashion_mnist),
    "femnist": Benchmark("flwrlabs/femnist", "character"),
    "cifar10": Benchmark("uoft-cs/cifar10", is_augmented=True, local_copy=load_cifar10),
    "cifar100": Benchmark("uoft-cs/cifar100", "fine_label", is_augmented=True),
    "tiny-imagenet": Benchmark("zh-plus/tiny-imagenet", is_augmented=True),
}


def usual_name(data: str) -> str:
    """Return `cifar10` for `CIFAR-10` and so on, and any other name as it is."""
    return next((name for name in BENCHMARKS if plain_name(name) == plain_name(data)), data)


def benchmark_of(data: str) -> Benchmark | None:
    """Return the data set that has this usual name, or this repository."""
    in_repository = (each for each in BENCHMARKS.values() if each.repository == data)
    return BENCHMARKS.get(data) or next(in_repository, None)
