"""Times flame and other simulators on the same work, for bench/peers/README.md.

    python -m bench.peers --write                       everything
    python -m bench.peers cnn --entries torch flame     a part

All have one thread, and are compared by CPU time. The others must train the model of the first. The
exit code is 1 if one doesn't, or if it fails.
"""

import signal
import sys
from argparse import ArgumentParser, Namespace, RawDescriptionHelpFormatter

from bench.peers.launch import Failed, python_of
from bench.peers.models import LANGUAGE_MODEL
from bench.peers.tables import NAMES, PAGE, faults, judge, table, with_table
from bench.peers.turns import take_turns
from bench.peers.work import LORA, WORKLOADS

USUAL = ["torch", "flame", "pfl", "flower"]
ENTRIES = {
    "cnn": USUAL,
    "resnet18": USUAL,
    "lora": USUAL,
    "rounds": ["torch", "flame", "flame:stacked", "pfl"],
    "async": ["simpy", "flame", "flame:stacked"],
}


def options() -> Namespace:
    """Read the command line."""
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("workloads", nargs="*", default=[*ENTRIES], help=", ".join(ENTRIES))
    parser.add_argument("--entries", nargs="+", choices=NAMES, help="instead of the usual ones")
    parser.add_argument("--turns", type=int, default=5, help="timed turns of each simulator")
    parser.add_argument("--write", action="store_true", help="put the tables into the page")
    given = parser.parse_args()
    if unknown := {*given.workloads} - {*ENTRIES}:
        parser.error(f"unknown workload `{min(unknown)}`; use {', '.join(ENTRIES)}")
    if given.turns < 2:
        parser.error("an interval needs at least two turns")
    return given


def download() -> None:
    """Get the language model here, since the simulators run offline."""
    from huggingface_hub import hf_hub_download, try_to_load_from_cache

    for file in ("config.json", "model.safetensors", "tokenizer.json"):
        if not try_to_load_from_cache(LANGUAGE_MODEL, file):
            hf_hub_download(LANGUAGE_MODEL, file)


def compare(workload: str, given: Namespace) -> list[str]:
    """Measure a workload and print its table. Returns what is wrong."""
    work, entries = WORKLOADS[workload], given.entries or ENTRIES[workload]
    if work is LORA:
        download()
    try:
        for entry in entries:  # install all before any starts
            python_of(entry.partition(":")[0])
        measured = take_turns(workload, entries, given.turns)
    except Failed as error:
        return [f"{workload}: {error}"]
    first_loss, trained = judge(work, measured)
    wrong = [f"{workload}: {fault}" for fault in faults(work, trained)]
    about = f"Each had {given.turns} turns. The loss before training is {first_loss:.3f}.\n"
    text = f"{table(measured, trained)}\n{about}"
    print(f"{workload}\n\n{text}", flush=True)
    if given.write and not wrong:
        PAGE.write_text(with_table(PAGE.read_text(), workload, text))
    return wrong


def main(given: Namespace) -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # or suspended processes would stay
    wrong = [fault for workload in given.workloads for fault in compare(workload, given)]
    print(*wrong, sep="\n", file=sys.stderr)
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main(options()))
