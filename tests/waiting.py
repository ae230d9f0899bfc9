"""Limits for tests that wait. They only catch a hang, so they are far beyond what a busy machine
needs. No test has a limit of its own (tests/laws/test_tests.py).
"""

from time import monotonic, sleep

EVENT_S = 100.0
"""For a message, a connection or a thread, which take milliseconds on an idle machine."""
COMMAND_S = 1800.0
"""For another process, which imports flame and may compute for a minute."""

LIMITS_OF_FLAME = (
    "flame.launch.results.live.callback_process.END_S",
    "flame.real.preflight.CARRY_S",
    "flame.real.preflight.PROBE_S",
    "flame.real.processes.worker_invites.MISSED_S",
    "flame.real.processes.worker_invites.ROLL_CALL_S",
    "flame.real.processes.record_collection.CLOSING_S",
    "flame.real.processes.process_group.FOUND_WAIT_S",
    "flame.real.processes.broker_probe.PACKET_S",
    "flame.real.processes.broker_probe.WAIT_S",
    "flame.real.processes.run_monitor.END_WAIT_S",
)
"""flame's own limits for a hang, which `conftest.py` raises. A test that wants one to expire lowers
it again.
"""


def wait_until(holds, process=None):
    """Return the first true value of `holds()`.

    process: what should bring it about. Then the wait lasts while that is running.
    """
    limit_s = EVENT_S if process is None else COMMAND_S
    until = monotonic() + limit_s
    while True:
        has_ended = process is not None and process.poll() is not None
        if found := holds():
            return found
        assert not has_ended, f"the process ended with {process.returncode} before that"
        assert monotonic() < until, f"still waiting after {limit_s:.0f} s"
        sleep(0.02)
