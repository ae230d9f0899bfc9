"""A user's program that changes values of many kinds, and prints which run it gets each time.

python value_kinds.py script|notebook|module first|again
"""

import json
import logging
import random
import sys
import warnings
from hashlib import sha256
from pathlib import Path

import flame

KINDS = {
    "n": "VALUE",
    "'x' * 30 + str(n)": "int(VALUE[30:])",
    "[[1] * 80] * 20 + [[n]]": "VALUE[-1][0]",
    "{'a', 'b', 'c' * n}": "max(map(len, VALUE))",
    "{(1, 2): {'deep': n}}": "VALUE[1, 2]['deep']",
    "argparse.Namespace(first=n)": "VALUE.first",
    "Frozen(n)": "VALUE.first",
    "Hidden(n)": "VALUE()",
    "(lambda k: lambda: k)(n)": "VALUE()",
    "collections.defaultdict(functools.partial(int, n))": "VALUE.default_factory()",
    "np.full(3000, n)": "VALUE[7]",
    "torch.tensor([n])": "VALUE[0]",
    "torch.distributions.Normal(0.0, float(n))": "VALUE.scale",
    "torch.nn.Sequential(torch.nn.Softplus(n))": "VALUE[0].beta",
    "torch.Generator().manual_seed(n)": "VALUE.initial_seed()",
    "np.random.default_rng(n)": "VALUE.bit_generator.seed_seq.entropy",
    "pd.DataFrame({'a': [n], 'b': ['text']})": "VALUE.a[0]",
    "pl.DataFrame({'a': [n]})": "VALUE['a'][0]",
    "StandardScaler().fit([[n], [n]])": "VALUE.mean_[0]",
    "TfidfVectorizer(max_features=n).fit(['aa bb cc dd ee'])": "len(VALUE.vocabulary_)",
    "sparse.csr_matrix([[n]])": "VALUE.data[0]",
    "re.compile('a' * n)": "len(VALUE.pattern)",
    "datetime.date(2020, 1, n)": "VALUE.day",
}
"""How each value is made of a number, and how a run reads that number back."""
PROGRAM = """
import argparse, collections, dataclasses, datetime, functools, re
import flame, numpy as np, pandas as pd, polars as pl, torch
from scipy import sparse
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.preprocessing import StandardScaler

@dataclasses.dataclass(frozen=True)
class Frozen:
    first: int

class Hidden:
    def __init__(self, n): self._n = n
    def __call__(self): return self._n

def change(n):
    global VALUE
    VALUE = {made}

class Chosen(flame.Policy):
    def choose(self, view, want, state):
        return [sorted(view.free)[int({read})]], state

    def scores(self, state): ...
"""


def variables_of(program, place, name):
    Path(f"{name}.py").write_text(program)
    if place == "module":
        flame.Condition(select=f"{name}:Chosen", stop={"rounds": 1})
        return vars(sys.modules[name])
    if place == "notebook":
        from IPython.core.interactiveshell import InteractiveShell

        (shell := InteractiveShell.instance()).run_cell(program).raise_error()
        return shell.user_ns
    exec(compile(program, f"{name}.py", "exec"), globals())
    return globals()


def result(variables, number, runs):
    variables["change"](number)
    handler, lines = logging.Handler(), []
    handler.emit = lambda record: lines.append(record.getMessage())
    logging.getLogger("flame").handlers = [handler]
    settings = {"clients": 6, "buffer_size": 1, "concurrency": 1, "stop": {"rounds": 1}}
    condition = flame.Condition(baseline="fedavg", select=variables["Chosen"](), **settings)
    path = flame.run(condition, runs=runs, resume=True).path
    model = sha256((path / "model.safetensors").read_bytes()).hexdigest()
    return {"run": path.name, "model": model, "is_named": "perhaps changed" in " ".join(lines)}


def main(place, call):
    warnings.filterwarnings("ignore", ".*is computed again")
    draws, found = random.Random(0), {}
    for index, (made, read) in enumerate(KINDS.items()):
        variables = variables_of(PROGRAM.format(made=made, read=read), place, f"kind{index}")
        one, other = draws.sample(range(1, 6), 2)
        numbers = (one, other, one) if call == "first" else (one, other)
        found[made] = [result(variables, number, f"runs{index}") for number in numbers]
        if call == "again":
            found[made].append(result(variables, other, f"empty{index}"))
    Path(f"{call}.json").write_text(json.dumps(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
