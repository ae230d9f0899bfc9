"""Reads signatures and annotations of users' code.

An annotation may name what is defined later, or imported only for type checkers. `inspect` and
`__annotations__` then raise NameError by default.
"""

import inspect
from annotationlib import Format, get_annotations
from functools import partial

annotations_of = partial(get_annotations, format=Format.FORWARDREF)
signature = partial(inspect.signature, annotation_format=Format.FORWARDREF)
