"""Unpacks the archives that the tests keep."""

import tarfile


def unpack(path, folder):
    with tarfile.open(path) as archive:
        archive.extractall(folder)
