"""What programs of version 0.1 do with a `Condition`."""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from flame.errors import plain_values
from flame.migrations.deprecation import old_attribute
from flame.migrations.settings import MOVED, has_old_settings, modern
from flame.policies.policy import Frozen
from flame.policies.usual_names import STORED_NAMES, as_stored


class AcceptsOldSettings(Frozen):
    """Takes old settings and the usual names as input, and has the old ones as attributes.

    A validator can't do this: behind one, pydantic's strict mode refuses JSON arrays as tuples.
    """

    if not TYPE_CHECKING:  # editors offer today's names only
        toy = old_attribute("toy", "task")
        surrogate = old_attribute("surrogate", "task")
        data = old_attribute("data", "task.data")
        model = old_attribute("model", "task.model")
        tokens = old_attribute("tokens", "task.tokens")
        trainable = old_attribute("trainable", "task.trainable")
        batch_size = old_attribute("batch_size", "method.batch_size")
        max_bins = old_attribute("max_bins", "method.max_bins")
        perturb = old_attribute("perturb", "method.perturb")
        estimator = old_attribute("estimator", "method.estimator")
        worth = old_attribute("worth", "method.effective_probes")

        @classmethod
        def model_validate(cls, obj, **options):
            return super().model_validate(
                modern(as_stored(plain_values(obj))) if isinstance(obj, Mapping) else obj, **options
            )

        @classmethod
        def model_validate_json(cls, json_data, **options):
            with suppress(ValueError):  # pydantic reports invalid JSON
                plain = json.loads(json_data)
                has_usual_names = isinstance(plain, dict) and plain.keys() & STORED_NAMES
                if has_usual_names or has_old_settings(plain):
                    json_data = json.dumps(modern(as_stored(plain)))
            return super().model_validate_json(json_data, **options)

        def model_copy(self, *, update=None, deep=False):
            # pydantic would store an old key without a check, and nothing would read it.
            update = as_stored(update or {})
            old = {name: value for name, value in update.items() if name in MOVED}
            new = {name: value for name, value in update.items() if name not in MOVED}
            copy = super().model_copy(update=new, deep=deep)
            if not old:
                return copy
            return self.model_validate(modern(old, copy.model_dump(mode="json", warnings=False)))
