import subprocess
import sys
import time

from flame.system import import_snapshot
from tests.waiting import COMMAND_S


def test_a_file_from_before_the_process_is_older_than_flames_import():
    """Otherwise its module is imported again, and loses the values that the script has set."""
    with open(import_snapshot.__file__) as source:  # alone and without `site`, it starts fastest
        command = [sys.executable, "-S", "-c", f"{source.read()}\nprint(TIME)"]
    written_at = time.time()
    imported_at = float(subprocess.check_output(command, timeout=COMMAND_S))
    assert written_at + import_snapshot.TICK_S < imported_at
