"""Compares the model of `original` with the one that the original system builds.

    python -m bench.original.library PYTHON

That system uses the library adapters, which needs an older transformers than flame. So PYTHON is
the interpreter of another environment, made with `pip install adapters`. It runs this file too, and
computes logits and gradient for the weights and texts that flame has written. The texts are of R8.
"""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import torch

ROWS, TOKENS, CLASSES = 4, 48, 8


def compute_with_library(file):
    """Add the library's results, with and without the attention mask, to the file."""
    import adapters
    from transformers import DistilBertForSequenceClassification

    given = torch.load(file)
    model = DistilBertForSequenceClassification.from_pretrained(given["model"], num_labels=CLASSES)
    adapters.init(model)
    model.add_adapter("task", config=adapters.SeqBnConfig(reduction_factor=16))
    model.train_adapter("task")
    model.pre_classifier = torch.nn.Identity()
    trained = [values for values in model.eval().parameters() if values.requires_grad]
    found = {
        "version": adapters.__version__,
        "shapes": tuple(tuple(values.shape) for values in trained),
        "norm": float(torch.nn.utils.parameters_to_vector(trained).detach().norm()),
    }
    torch.nn.utils.vector_to_parameters(given["theta"], trained)
    for padding, mask in (("minimal", given["mask"]), ("attended", None)):
        outputs = model(given["ids"], attention_mask=mask, labels=given["labels"])
        gradient = torch.nn.utils.parameters_to_vector(torch.autograd.grad(outputs.loss, trained))
        found[padding] = outputs.logits.detach(), gradient
    torch.save(found, file)


def compare(python):
    from flame.config.experiments import load
    from flame.tasks.task import Setting
    from flame.tasks.text.data import partitions
    from flame.tasks.text.inputs import TextInputs
    from flame.tasks.text.pretrained import locate

    condition = load().resolve("original")[0].condition
    setting = Setting(1, condition.nodes[:10], condition.partition, bin_size=ROWS)
    rule = condition.task.model_copy(update={"data": "r8", "tokens": TOKENS})
    task, pretrained = rule.open(setting), locate(rule.model)
    start, rows = task.parameters.flat.clone(), task.rows(setting.clients[0])
    inputs = TextInputs(partitions.load("r8", setting).columns, pretrained, TOKENS)
    texts = torch.stack([torch.tensor(each) for each in inputs.arrays]).long()
    rows = rows[texts[1, rows].sum(1).argsort(stable=True)[:ROWS].numpy()]  # these have padding
    # Biases start at zero, and wouldn't be tested there.
    theta = start + 0.01 * torch.randn(len(start), generator=torch.Generator().manual_seed(1))
    ids, mask = texts[:, rows]
    given = {"model": str(pretrained.path), "theta": theta, "ids": ids, "mask": mask}
    with TemporaryDirectory() as folder:
        file = Path(folder) / "exchange.pt"
        torch.save(given | {"labels": task.labels(rows).long()}, file)
        subprocess.run([python, "-P", __file__, "--library", file], check=True, timeout=900)
        theirs = torch.load(file)

    print(f"adapters {theirs['version']}; {int((mask == 0).sum())} tokens of padding")
    print(f"equal shapes: {theirs['shapes'] == task.facts.layout.shapes}")
    print(f"norm at the start: {start.norm():.2f}, in the library {theirs['norm']:.2f}")
    for padding, kernels in (("minimal", "plain"), ("attended", "plain"), ("minimal", "bfloat16")):
        changed = rule.model_copy(update={"padding": padding})
        task = changed.open(
            Setting(1, setting.clients, setting.partition, kernels=kernels, bin_size=ROWS)
        )
        batch = task.objective(rows)
        gradient = torch.tensor(batch.gradient(theta.numpy())[1])
        ours = batch.forward()[0].detach(), gradient
        logits_off, gradient_off = (
            (own - other).norm() / other.norm()
            for own, other in zip(ours, theirs[padding], strict=True)
        )
        print(
            f"padding {padding}, kernels {task.facts.kernels}: logits differ by {logits_off:.1e} of"
            f" their norm, the gradient by {gradient_off:.1e}"
        )


if __name__ == "__main__":
    torch.set_num_threads(1)
    if sys.argv[1] == "--library":
        compute_with_library(sys.argv[2])
    else:
        compare(sys.argv[1])
