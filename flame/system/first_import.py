"""When flame was imported, and which modules were there before. All others are younger."""

import sys
from time import time

TIME, MODULES = time(), frozenset(sys.modules)
