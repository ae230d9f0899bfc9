"""A rate fades with the time since import, where simulated time was meant."""

from datetime import datetime

import flame
from flame.policies.rate import Weight

STARTED = datetime.now()


class Fading(flame.Policy):
    half_life_s: float = 600.0
    wants_running: bool = False

    def weigh(self, view):
        age_s = (datetime.now() - STARTED).total_seconds()  # BUG
        fade = 0.5 ** (age_s / self.half_life_s)
        return Weight(fade / (1 + view.staleness), {"fade": fade})


def settings():
    return {"rate": "rate_decays_by_wall_clock:Fading"}
