"""Sets up other platforms on this machine, and tries the last commit on them.

    python -m bench.platforms [NAME ...] [--folder build/platforms]

It needs Debian 12 for x86, root, micromamba, mosquitto and about 20 GB. The folder keeps the
set-ups for the next call, and `NAME/log.txt` has all that the commands of a check have printed.
"""

import argparse
import sys
import traceback
from pathlib import Path

from bench.platforms import arm, checkpoints, laptops, newest, slurm
from bench.platforms.trial import ROOT, PlatformTrial

CHECKS = {
    "windows-use": laptops.use_on_windows,
    "windows-tests": laptops.tests_on_windows,
    "newest-libraries": newest.libraries,
    "slurm-array": slurm.array,
    "arm-worker": arm.worker,
    "checkpoints": checkpoints.share_of_time,
    "kills": lambda trial: trial.call(
        sys.executable, "-m", "bench.faults.kill_matrix", cwd=trial.clone
    ).splitlines(),
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=[*CHECKS], help=", ".join(CHECKS))
    parser.add_argument("--folder", type=Path, default=ROOT / "build" / "platforms")
    asked, failed = parser.parse_args(), 0
    if unknown := {*asked.names} - CHECKS.keys():
        parser.error(f"unknown check `{min(unknown)}`; choose from {', '.join(CHECKS)}")
    for name in asked.names:
        try:
            for line in CHECKS[name](PlatformTrial(asked.folder.resolve(), name)):
                print(f"ok      {name}: {line}", flush=True)
        except Exception:  # the other checks go on
            failed += 1
            print(f"FAILED  {name}: {traceback.format_exc()}", flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(main())
