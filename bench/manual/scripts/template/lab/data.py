import json
from importlib.resources import files

from sklearn.datasets import load_digits


class Digits:
    def __init__(self):
        facts = json.loads(files("lab").joinpath("digits.json").read_text())
        x, y = load_digits(return_X_y=True)
        x, cut = (x / facts["scale"]).astype("float32"), facts["training_rows"]
        self.train, self.test = (x[:cut], y[:cut]), (x[cut:], y[cut:])
