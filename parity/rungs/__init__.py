"""The built-in rungs, and the ladder that they make.

Each module of this package declares one or more rungs. `parity.rungs.quantity_list` has those that
only compare one quantity.
"""

from importlib import import_module
from pkgutil import iter_modules

from parity.ladder import Ladder
from parity.rung import Rung
from parity.rungs.quantity_list import COMPARISONS

ORDER = """
    P0 I0 TC1 K10
    K1 Kl K7 Sp P3 K3a K3b K4 K3 K2 Kt Wd Lt
    A1 A2 A2b A3 A4 A4dur A5 A6 A7 A8 Aa C3 F
    S34 Sr A2c Sx Sd Sdet S1 S2 R1 W1 DK3
    T2 Tph Tcl T3 K6 Ovr
    U4 U5
    U6 U6e L1 P1 U3 C2w K11 V1 V1c V2 V2b V3 V4 V5 DK1 DK2 Cm
    F13 G1 G2 G3
    K8 U2 C1 C2 Ru Oc Iv
    K9 K5 En
"""
"""The code of every rung in causal order, a line for each stage."""

_modules = [import_module(f"{__name__}.{module.name}") for module in iter_modules(__path__)]
_rungs = [
    found for module in _modules for found in vars(module).values() if isinstance(found, Rung)
]
_rungs += COMPARISONS

LADDER = Ladder(sorted(_rungs, key=lambda rung: ORDER.split().index(rung.id)))
