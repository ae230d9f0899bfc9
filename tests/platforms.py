"""Marks for tests of what a system may lack."""

import sys

import pytest


def not_on_windows(reason):
    return pytest.mark.skipif(sys.platform == "win32", reason=reason)


needs_links = not_on_windows("an ordinary account of Windows can't make links")
