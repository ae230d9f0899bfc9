"""The module of a user whose code saves files in the usual ways."""

from pathlib import Path

SAVING = """
import csv, json, logging, os, pickle, shelve, shutil, signal, sqlite3, tempfile, zipfile
from contextlib import closing
from pathlib import Path
import flame, numpy as np, task, torch

def write(name, text, mode="w"):
    with open(name, mode) as file:
        file.write(text)

def by_torch(tag): torch.save(torch.tensor([tag]), "last.pt")
def by_torch_without_ending(tag): torch.save(torch.tensor([tag]), f"checkpoint{tag}")
def by_numpy(tag): np.save("last", np.array([tag]))
def by_savetxt(tag): np.savetxt("last.txt", [tag])
def by_append(tag): write("log.txt", f"{tag}\\n", "a")
def by_path(tag): Path("last.txt").write_text(str(tag))

def by_safetensors(tag):
    from safetensors.torch import save_file
    save_file({"tag": torch.tensor([tag])}, "last.safetensors")

def by_pickle(tag):
    with open("last.pkl", "wb") as file:
        pickle.dump(tag, file)

def by_json(tag):
    file = Path("history.json")
    file.write_text(json.dumps([*(json.loads(file.read_text()) if file.exists() else []), tag]))

def by_csv(tag):
    with open("log.csv", "a", newline="") as file:
        csv.writer(file).writerows([["tag"]] * (not file.tell()) + [[tag]])

def by_pandas(tag):
    import pandas as pd
    pd.DataFrame({"tag": [tag]}).to_csv("log.csv", mode="a")

def by_polars(tag):
    import polars as pl
    pl.DataFrame({"tag": [tag]}).write_parquet("last.parquet")

def by_hdf5(tag):
    import h5py
    with h5py.File("history.h5", "a") as file:
        file[str(len(file))] = tag

def by_sqlite(tag):
    with closing(sqlite3.connect("history.db")) as base, base:
        base.execute("create table if not exists tags (tag)")
        base.execute("insert into tags values (?)", [tag])

def by_shelve(tag):
    with shelve.open("shelf") as shelf:
        shelf[str(len(shelf))] = tag

def by_logging(tag):
    logger = logging.getLogger("saving.own")
    logger.addHandler(handler := logging.FileHandler("train.log"))
    logger.warning(tag)
    logger.removeHandler(handler)
    handler.close()

def by_replacing(tag):
    with tempfile.NamedTemporaryFile("w", dir=".", delete=False) as file:
        file.write(str(tag))
    os.replace(file.name, "last.txt")

def by_moving_from_temporary(tag):
    with tempfile.TemporaryDirectory() as folder:
        write(f"{folder}/part", str(tag))
        shutil.move(f"{folder}/part", "last.txt")

def by_rotating(tag):
    if os.path.exists("last.txt"):
        shutil.copy("last.txt", "before.txt")
        os.remove("last.txt")
    write("last.txt", str(tag))

def by_new_folder(tag):
    shutil.rmtree("out", ignore_errors=True)
    os.makedirs(f"out/{tag}")
    write(f"out/{tag}/tag", str(tag))

def by_memory_map(tag):
    np.memmap("counts", np.int64, "r+" if os.path.exists("counts") else "w+", shape=1)[0] += tag

def by_archive(tag):
    with zipfile.ZipFile("all.zip", "a") as archive:
        archive.writestr(zipfile.ZipInfo(str(len(archive.namelist()))), str(tag))

def by_picture(tag):
    from PIL import Image
    Image.new("L", (2, 2), tag).save("last.png")

def by_catching(tag):
    try:
        by_append(tag)
    except:
        pass

class Saving(flame.Algorithm):
    way: str = "by_torch"
    place: str = "combine"

    def _save(self, place, tag):
        if place == self.place:
            try:
                globals()[self.way](tag)
            finally:
                if os.environ.get("KILL"):
                    os._exit(9)

    def fit(self, client):
        super().fit(client)
        self._save("fit", 10 * client.version + client.number + 1)

    def send(self, server, client):
        self._save("send", server.version + 1)
        return server.weights

    def combine(self, server, replies):
        super().combine(server, replies)
        self._save("combine", server.version + 1)
        if server.version == 2 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)

class FirstWeights(task.Mine):
    def model(self):
        torch.save((net := super().model()).state_dict(), "first.pt")
        return net

class Predictions(task.Mine):
    def metrics(self, outputs, labels):
        np.save("outputs.npy", outputs.numpy())
        return {"accuracy": (outputs.argmax(1) == labels).float().mean()}
"""
WAYS = [line[4 : line.index("(")] for line in SAVING.splitlines() if line.startswith("def by_")]


def files(*, with_times=False):
    """Return what the code has saved in the current folder."""
    own = ("runs", "state", "__pycache__", "experiments.yaml", "parts", "data.txt")
    paths = (it for it in Path().rglob("*") if {*it.parts}.isdisjoint(own) and it.suffix != ".py")
    return {
        path.as_posix(): path.is_file() and (path.read_bytes(), with_times and path.stat().st_mtime)
        for path in paths
    }
