"""`task: images` beside a plain loop and a real run, on photographs of the CIFAR-10 excerpt.

python -m bench.references.images [MODEL ...]
"""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from time import process_time

import torch

import flame
from tests.tasks.images import plain
from tests.tasks.images.files import write_folders

VIT = "google/vit-base-patch16-224"
SIZES = {"cnn": 10000, "femnist_cnn": 2000, "resnet20": 800, "resnet18": 128, VIT: 16}
"""Training images, so that each model computes for about as long. A fifth as many are tested."""
LR = 0.01


def measure(model: str, norm: str, folder: Path) -> str:
    """Return a row of the table."""
    counts = {"train": SIZES[model], "test": SIZES[model] // 5}
    data = {split: flame.data.load_cifar10_excerpt(split) for split in counts}
    picked = {split: plain.of_each_class(*data[split], counts[split]) for split in counts}
    train, test = write_folders(folder / "images", picked)
    task = {"type": "images", "data": str(folder / "images"), "model": model, "norm": norm}
    task |= {"trainable": plain.LORA} if model == VIT else {"augment": True}
    condition = flame.Condition(
        task=task,
        method=flame.FedAvg(lr=LR, batch_size=4 if model == VIT else 32),
        **dict.fromkeys(("clients", "buffer_size", "concurrency"), 2),
        stop={"rounds": 3},
    )
    pair = flame.pair(condition, runs=folder, wait=False, workers=1)  # it also decodes the images
    jobs, start = plain.jobs_of(pair.sim, condition), process_time()
    run = flame.run(condition, runs=folder)
    of_flame, start = process_time() - start, process_time()
    network, inputs = plain.model_and_inputs(condition.task, train)
    plain.fedavg(network, jobs, LR, train, test, inputs, padding=0 if model == VIT else 4)
    of_loop, gap = process_time() - start, plain.gap(run.model(), network)
    cells = model, norm, len(jobs[0]), f"{gap:.0e}", pair.verdict, f"{of_flame:.1f} / {of_loop:.1f}"
    return f"| {' | '.join(map(str, cells))} = {of_flame / of_loop:.2f} |"


if __name__ == "__main__":
    torch.set_num_threads(1)
    print("| model | norm | parameters | largest gap | pair | CPU seconds, flame / loop |")
    for name in sys.argv[1:] or SIZES:
        for kind in ("batch", "group") if "resnet" in name else ("batch",):
            with TemporaryDirectory() as scratch:
                print(measure(name, kind, Path(scratch)), flush=True)
