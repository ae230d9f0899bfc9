"""Calibrates and forecasts with whichever flame is on the path. It uses only what 6fb9403 has.

    python other_version.py FILE DRAWS CALIBRATION_RUN... -- RUN...

Prints the forecast seconds for the condition of each RUN, as a JSON list.
"""

import json
import sys
from pathlib import Path

import flame
from flame.store.rundir import RunDir
from flame.testbed.calibration import write_testbed

if __name__ == "__main__":
    file, draws, *paths = sys.argv[1:]
    cut = paths.index("--")
    write_testbed([RunDir(Path(path)) for path in paths[:cut]], Path(file))
    conditions = [RunDir(Path(path)).runnable for path in paths[cut + 1 :]]
    forecasts = [flame.forecast(condition, file, draws=int(draws)) for condition in conditions]
    print(json.dumps([forecast.time_s.median for forecast in forecasts]))
