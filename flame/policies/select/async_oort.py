"""Oort for an asynchronous loop.

The rule is that of `oort.py`, except for rounding. In an asynchronous loop often a single slot is
refilled. Oort rounds the number of exploited clients down, which would be 0 as long as epsilon is
positive. So the number is rounded at random, with the right mean.

A client with a job can't be selected, but still counts where the rule looks at all
clients: for the pacer, the blacklist, whether any client is unexplored, and by default for T.
"""

from typing import Literal

from flame.policies.select.oort import Rounding, Scored


class AsyncOort(Scored):
    """Oort for an asynchronous loop."""

    type: Literal["async_oort"] = "async_oort"
    rounding: Rounding = "fair"
