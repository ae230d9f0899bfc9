"""What is sent to clients with a job, and in which precision."""

from flame.policies.payload.always_full import AlwaysFull
from flame.policies.payload.delta import Delta
from flame.policies.payload.once_per_version import OncePerVersion
from flame.policies.payload.rules import DownRule, MergedUpload, Shelf, Terms, WireDtype, travelling

__all__ = [
    "AlwaysFull",
    "Delta",
    "DownRule",
    "MergedUpload",
    "OncePerVersion",
    "Shelf",
    "Terms",
    "WireDtype",
    "travelling",
]
