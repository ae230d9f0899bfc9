"""The device on which a recorded run is computed again.

A GPU has a generator of its own, so dropout draws other numbers there than on the CPU. What matters
is thus where the clients have really computed. The setting doesn't tell: `auto` depends on the
host, and a worker or a resume may have had a `--device` of its own.

Without the run's GPU, a twin warns and uses what is there. A resume refuses, unless it is given a
device or the run has `auto`. Simulations that ran side by side have the name of their GPU.
"""

from flame.core.messages import SERVER
from flame.store.rundir import RunDir


def kind_of_device(run: RunDir) -> str | None:
    """Return `cpu`, `cuda` or `mps`; None if no client has recorded where it computed."""
    if not any(run.path.glob("telemetry/*")):
        return None
    records = run.telemetry.frame("run_meta").select("nodes", "device").rows()
    devices = [device for nodes, device in records if nodes != [SERVER] and device]
    return str(devices[0]).partition(":")[0] if devices else None


def device_of(run: RunDir) -> str:
    """Return a `device` setting that computes as the run's clients began to."""
    setting, kind = run.world.device, kind_of_device(run)
    if kind is None or setting.startswith(kind) or (setting == "auto" and kind != "cpu"):
        return setting
    return kind
