"""A short pair of `original-cpu` with four clients, and a run that is interrupted and resumed.

    python -m bench.original.exact OUT_FOLDER

All three runs are made by the command `flame`, and must end with the same bytes.
"""

import signal
import subprocess
import sys
from pathlib import Path
from time import monotonic, sleep

from flame.store.rundir import RunDir

FLAME = [Path(sys.executable).with_name("flame")]
SHORT = [
    *("run", "original-cpu", "--only", "fluxtune", "--yes", "--pool", "0"),
    *("--trainers", "4", "--agg-goal", "2", "--concurrency", "3"),
    *("--set", "commit.cap.max=3", "--set", "stop.rounds=4", "--set", "stop.target=null"),
    *("--set", "eval.rows=16", "--set", "eval.every=2"),
]
PAIR = ["--mode", "both", "--no-wait", "--workers", "1"]
PATIENT = ["--set", "limits.ready_wait_s=900", "--set", "limits.grace_s=300"]
LIMIT_S = 1800


def interrupt_after_two_commits(runs):
    command = [*FLAME, *SHORT, "--checkpoint", "1", "--runs", runs]
    with subprocess.Popen(command) as process:
        end = monotonic() + LIMIT_S
        written = set()  # the first checkpoint is that of the start
        while process.poll() is None and monotonic() < end and len(written) < 3:
            written |= {file.stat().st_mtime_ns for file in runs.glob("*/checkpoint")}
            sleep(0.1)
        process.send_signal(signal.SIGINT)
        process.wait(LIMIT_S)
    (run,) = runs.glob("*_sim")
    return run


def main(out):
    pair = subprocess.run(
        [*FLAME, *SHORT, *PAIR, *PATIENT, "--runs", out / "pair"], timeout=LIMIT_S, check=False
    )
    cut = interrupt_after_two_commits(out / "resumed")
    ending = RunDir(cut).verdict
    subprocess.run([*FLAME, "resume", cut], timeout=LIMIT_S, check=True)
    models = [file.read_bytes() for file in sorted(out.glob("*/*/model.safetensors"))]
    print(f"exit code of the pair: {pair.returncode}")
    print(f"{ending.verdict} after {ending.commits} commits, then {RunDir(cut).verdict.verdict}")
    print(f"{len(models)} models, {len(set(models))} different")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
