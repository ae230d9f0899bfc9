"""Runs the tests with the routines that the libraries have for an x86 processor without AVX.

    python -m tests.older_processor [OPTIONS OF PYTEST]

Those routines round differently, so a test fails here if it expects bits of one kind of processor.
A library ignores a switch that it doesn't know. So each is first asked which routines it uses.
"""

import os
import platform
import re
import subprocess
import sys

import numpy as np

from tests.waiting import COMMAND_S

PROBE = """
import numpy, threadpoolctl, torch
print("torch:", torch.backends.cpu.get_cpu_capability())
print("NumPy:", numpy.show_config(mode="dicts")["SIMD Extensions"].get("found") or "baseline")
for library in threadpoolctl.threadpool_info():
    print(f"{library['internal_api']}:", library.get("architecture"), flush=True)
torch.ones(64, 64) @ torch.ones(64, 64)
torch.ones(64, 64).to_mkldnn().relu()
"""
HELD = {
    "torch": r"torch: (DEFAULT|NO AVX)",
    "NumPy": r"NumPy: baseline",
    "OpenBLAS": r"openblas: Nehalem",
    "MKL": r"CNR:COMPATIBLE",
    "oneDNN": r"isa:Intel SSE4\.1",
}


def switches():
    """Return the environment variables that hold the libraries to older instructions."""
    optional = np.show_config(mode="dicts")["SIMD Extensions"].get("found", [])
    return {
        "ATEN_CPU_CAPABILITY": "default",
        "MKL_CBWR": "COMPATIBLE",  # MKL_ENABLE_INSTRUCTIONS works on Intel's processors only
        "NPY_DISABLE_CPU_FEATURES": " ".join(optional),
        "NUMBA_CPU_NAME": "generic",
        "ONEDNN_MAX_CPU_ISA": "SSE41",
        "OPENBLAS_CORETYPE": "Nehalem",
    }


def not_held(environment):
    """Return the libraries that don't report older routines in this environment."""
    verbose = environment | {"MKL_VERBOSE": "1", "ONEDNN_VERBOSE": "1"}
    command = [sys.executable, "-c", PROBE]
    report = subprocess.check_output(command, env=verbose, text=True, timeout=COMMAND_S)
    return [library for library, sign in HELD.items() if not re.search(sign, report)]


def main(*options):
    if platform.machine() not in ("x86_64", "AMD64"):
        return f"The switches are those of x86 processors, and this one is {platform.machine()}."
    environment = os.environ | switches()
    if ignoring := not_held(environment):
        return f"The switches have no effect on {', '.join(ignoring)}. Mend them in {__file__}."
    print(f"{', '.join(HELD)} use their older routines.", flush=True)
    return subprocess.call([sys.executable, "-m", "pytest", *options], env=environment)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
