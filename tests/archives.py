"""Unpacks the archives that the tests keep."""

import tarfile


def unpack(path, folder):
    with tarfile.open(path) as archive:
        # Python has these filters since 3.11.4, and Debian 12 comes with 3.11.2.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(folder)
