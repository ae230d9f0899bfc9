"""Compares the data of a stored run with today's, where the task's model can't be made."""

from flame.config.condition import Condition
from flame.errors import ConfigError
from flame.launch.preflight.lazy_data_digests import not_yet_hashed, with_used_data
from flame.runtime.compute.task_setting import setting_of
from flame.store.identity import Differences, compare
from flame.store.provenance import Origin
from flame.tasks.generators import keep_generators
from flame.tasks.torch_mode import TorchMode
from flame.tasks.user_task import Task


@keep_generators()
def differences_in_data(condition: Condition, before: Origin) -> Differences:
    """Raises ConfigError."""
    if not isinstance(condition.task, Task):
        raise ConfigError("loading them would change one of your files", "move that file away")
    from flame.tasks.pytorch.standalone_data import data_alone

    setting = setting_of(condition, "cpu", prefix_cache=False)
    with TorchMode("cpu", condition.threads, condition.tf32 != "off").switched(opening=True):
        for data, contents in data_alone(condition.task, setting):
            sites = data.site_digests()
            used = not_yet_hashed(data)  # it is known only after those digests
            now = Origin(data=data.digest, contents=contents, sites=sites, used=used, former={})
            found = compare(before, with_used_data(now, before, data, condition))
            if not found.inputs:
                break
    return found
