"""Paths count from the project."""

import ntpath
from pathlib import PureWindowsPath
from types import SimpleNamespace

from flame.user_code import project_paths


def test_windows_ignores_the_case_of_a_drive(monkeypatch):
    monkeypatch.setattr(project_paths, "os", SimpleNamespace(path=ntpath))
    paths = r"c:\me\study\Data", "c:/me/study", "C:/me/study2", "d:/me/study"
    found = [project_paths.relative_text(each, PureWindowsPath("C:/me/study")) for each in paths]
    assert found == ["<project>/Data", "<project>", "<project>/../study2", "d:/me/study"]
