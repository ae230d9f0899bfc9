"""Prompts and written answers of pretrained models, against plain transformers.

    python -m bench.references.language logits         after `flame data prepare` of sst2 and rte
    python -m bench.references.language answers DIR    DIR has SQuAD as train.csv and test.csv
    python -m bench.references.language memory         the peak memory of tuning all weights
    python -m bench.references.language rouge FILE     a CSV file of E2E, against `rouge_score`
    python -m bench.references.language pairs          the memory and the tokens of long pairs

The tables of SQuAD need the columns `question`, `context` and `answer`.
"""

import os
import re
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import numpy as np
import polars as pl
import torch
import typer
from torchmetrics.text import ROUGEScore, SQuAD
from transformers import AutoModelForCausalLM, AutoModelForMaskedLM, AutoTokenizer

import flame
from flame.data.corpora.storage import find, prepare, read_prepared
from flame.data.corpora.text_tables import from_files
from flame.folders import data_folder
from flame.policies.partition import Uniform
from flame.system.cores_and_memory import peak_memory
from flame.tasks.generative.answer_scores import score_written
from flame.tasks.task import Setting
from flame.tasks.text.pretrained import locate

MASKED = ("distilbert/distilbert-base-uncased", "FacebookAI/roberta-base")
DECODERS = ("distilbert/distilgpt2", "HuggingFaceTB/SmolLM2-135M-Instruct")
WRITER = "google/flan-t5-small"
WORDS = {
    "sst2": {"negative": "terrible", "positive": "great"},
    "rte": {"entailment": "Yes", "not_entailment": "No"},
}
PROMPTS = [
    ("sst2", "{sentence} It was {label}.", "head", MASKED + DECODERS),
    ("sst2", 'Review: "{sentence}"\nVerdict: {label}', "peft_lora", MASKED + DECODERS),
    ("rte", "{sentence1}? {label}, {sentence2}", "lora", MASKED),
    ("rte", '{sentence1}\nIs "{sentence2}" true?\n{label}', "head", DECODERS),
]
app = typer.Typer()


@app.command()
def logits(rows: int = 6) -> None:
    """Print the largest difference of the untrained logits on the first training rows."""
    setting = Setting(1, ("t0",), Uniform(), bin_size=rows, prefix_cache=False)
    for data, template, trainable, models in PROMPTS:
        for model in models:
            prompt = {"template": template, "label_words": WORDS[data], "padding": "minimal"}
            task = flame.Text(data=data, model=model, trainable=trainable, tokens=200, **prompt)
            opened = task.open(setting)
            batch = opened.data.read(np.arange(rows))
            with torch.no_grad():
                gap = opened.model.outputs(batch.x, batch.y) - plain_logits(task, rows)
            print(f"{gap.abs().max():.1e}  {data}  {model}  {trainable}", flush=True)


def plain_logits(task: flame.Text, rows: int) -> torch.Tensor:
    folder, is_masked = locate(task.model).path, task.model in MASKED
    loader = AutoModelForMaskedLM if is_masked else AutoModelForCausalLM
    model = loader.from_pretrained(folder, dtype=torch.float32)
    tokenizer = AutoTokenizer.from_pretrained(folder)
    space = " " if " {label}" in task.template else ""
    words = [space + word for word in task.label_words.values()]
    word_ids = [token for (token,) in tokenizer(words, add_special_tokens=False).input_ids]
    template = task.template if is_masked else task.template.split(space + "{label}")[0]
    texts, found = pl.DataFrame(read_prepared(find(task.data, data_folder())).fields), []
    for row in texts.head(rows).to_dicts():
        ids = tokenizer.encode(template.format(label=tokenizer.mask_token, **row))
        place = ids.index(tokenizer.mask_token_id) if is_masked else -1
        found.append(model(torch.tensor([ids])).logits[0, place, word_ids])
    return torch.stack(found)


@app.command()
def answers(squad: Path, every: int = 4) -> None:
    """Print flame's scores after one round, and those of `generate`, on every so many test rows."""
    test = pl.read_csv(squad / "test.csv").gather_every(every)
    with TemporaryDirectory() as folder:
        test.write_csv(f"{folder}/test.csv")
        task = flame.Generative(
            model=WRITER,
            data=str(squad / "train.csv"),
            test_data=f"{folder}/test.csv",
            prompt=["question", "context"],
            answer="answer",
        )
        alone = {"clients": 1, "buffer_size": 1, "concurrency": 1, "stop": {"rounds": 1}}
        method = {"steps": 2, "batch_size": 1}
        condition = flame.Condition(
            task=task, baseline="fedavg", method=method, eval={"every": 0}, **alone
        )
        run = flame.run(condition, runs=folder)
        print("flame", run.score_answers())
        model = run.model()
    tokenizer = AutoTokenizer.from_pretrained(locate(WRITER).path)
    of_squad, rouge = SQuAD(), ROUGEScore(rouge_keys="rougeL")
    for question, context, answer in test.select("question", "context", "answer").rows():
        asked = tokenizer(f"{question}\n\n{context}", truncation=True, return_tensors="pt")
        written = model.generate(**asked, do_sample=False, max_new_tokens=task.new_tokens)
        text = tokenizer.decode(written[0], skip_special_tokens=True)
        of_squad.update(
            {"id": "", "prediction_text": text}, {"id": "", "answers": {"text": [answer]}}
        )
        rouge.update(text, answer)
    scores = of_squad.compute() | rouge.compute()
    print("plain", {name: float(value) for name, value in scores.items()}, f"{len(test)} rows")


@app.command()
def memory(probes: int = 1) -> None:
    """Print the peak memory of two commits of `scalars` on all weights of distilgpt2."""
    condition = flame.Condition(
        task=flame.Text(data="sst2", model=DECODERS[0], trainable="all", tokens=32),
        baseline="scalars",
        method={"perturb": {"probes": probes}, "estimator": "central_difference"},
        clients=2,
        buffer_size=1,
        concurrency=1,
        stop={"rounds": 2},
        eval={"every": 0},
    )
    with TemporaryDirectory() as runs:
        print(flame.run(condition, runs=runs).verdict)
    print(f"peak memory: {peak_memory() / 1e9:.2f} GB")


@app.command()
def rouge(e2e: Path, inputs: int = 200) -> None:
    """Score the first human text of each input against the others."""
    from rouge_score.rouge_scorer import RougeScorer

    groups = pl.read_csv(e2e).group_by("mr", maintain_order=True).agg("ref")["ref"].to_list()
    groups = [texts for texts in groups if len(texts) > 1][:inputs]
    scorer = RougeScorer(["rougeL"])
    best = np.mean([scorer.score_multi(rest, first)["rougeL"].fmeasure for first, *rest in groups])
    own = score_written([each[0] for each in groups], [each[1:] for each in groups])["rouge_l"]
    print(f"{len(groups)} inputs: flame {own:.6f}, rouge_score {best:.6f}, gap {own - best:.1e}")


@app.command()
def pairs(words: int = 4400) -> None:
    """Run a round on 100 long pairs, and compare shorter ones with the tokenizer's own cut."""
    draw, known = Random(0), re.findall(r"[A-Za-z']+[.,]?", Path("README.md").read_text("utf-8"))

    def texts(least: int, most: int) -> list[str]:
        return [" ".join(draw.choices(known, k=draw.randint(least, most))) for _ in range(100)]

    with TemporaryDirectory() as folder:
        os.environ["FLAME_DATA"], file = folder, Path(folder, "pairs.parquet")
        columns = {"a": texts(words, words), "b": texts(words, words), "y": [0, 1] * 50}
        pl.DataFrame(columns).write_parquet(file)
        prepare("pairs", source=lambda say: from_files(file, ["a", "b"], "y"))
        task = flame.Text(data="pairs")
        run = flame.run(
            flame.Condition(task=task, baseline="fedavg", stop={"rounds": 1}), runs=folder
        )
    print(f"{run.verdict}, peak memory: {peak_memory() / 1e9:.2f} GB")
    for pretrained in map(locate, (task.model, DECODERS[0])):
        first, second = texts(1, 200), texts(1, 200)
        whole = pretrained.tokenizer()(
            first, second, padding="max_length", truncation=True, max_length=64
        )
        equal = (pretrained.tokenize(first, 64, second).arrays[0] == whole.input_ids).all(1).sum()
        print(f"{pretrained.kind}: {equal} of 100 shorter pairs have the same ids")


if __name__ == "__main__":
    app()
