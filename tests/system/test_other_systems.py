"""What flame does on systems that the tests can only imitate."""

import subprocess
import sys

from flame.runtime.compute import host
from flame.system import machine


def test_an_arm_processor_has_a_name(monkeypatch, tmp_path):
    (info := tmp_path / "cpuinfo").write_text("CPU implementer\t: 0x41\nCPU part\t: 0xd0b\n\n" * 2)
    monkeypatch.setattr(machine, "CPU_INFO", info)
    monkeypatch.setattr(sys, "platform", "linux")
    assert host.processor.__wrapped__().startswith("CPU implementer 0x41, CPU part 0xd0b (")


def test_the_processor_of_a_mac_has_a_name(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(subprocess, "check_output", lambda *words, **more: "Apple M2\n")
    assert host.processor.__wrapped__().startswith("Apple M2 (")
