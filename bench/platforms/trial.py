"""The folders and commands of one check."""

import os
import re
import subprocess
import sys
from functools import cached_property
from pathlib import Path
from shutil import rmtree

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 7200


class PlatformTrial:
    """setups: keeps the platforms. clone: has the last commit. project: is empty at first."""

    def __init__(self, setups: Path, name: str) -> None:
        self.setups, self.folder = setups, setups / name
        self.clone, self.project = self.folder / "clone", self.folder / "Jürgens Projekt"
        self.log = self.folder / "log.txt"
        rmtree(self.folder, ignore_errors=True)
        self.project.mkdir(parents=True)
        self.environment = {
            **{key: value for key, value in os.environ.items() if not key.startswith("PYTHON")},
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin",
            "FLAME_DATA": os.environ.get("FLAME_DATA", str(ROOT / "data")),
            "HF_HOME": os.environ.get("HF_HOME", str(Path.home() / ".cache" / "huggingface")),
            "XDG_STATE_HOME": str(self.folder / "state"),
            "PYTHONUNBUFFERED": "1",
        }
        self.call("git", "-c", "advice.detachedHead=false", "clone", "--quiet", ROOT, self.clone)

    def start(self, *words: str | Path, cwd: Path | None = None) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            return subprocess.Popen(words, cwd=cwd or self.project, env=self.environment, **streams)

    def call(self, *words: str | Path, cwd: Path | None = None) -> str:
        """Return what a command prints. Raises AssertionError if it fails."""
        begin = self.log.stat().st_size if self.log.exists() else 0
        process = self.start(*words, cwd=cwd)
        try:
            code = process.wait(LIMIT_S)
        finally:
            process.kill()
        printed = self.log.read_bytes()[begin:].decode(errors="replace").replace("\r\n", "\n")
        assert code == 0, f"{words} ended with {code}:\n{printed[-3000:]}"
        return printed

    def set_up(self, platform: str) -> Path:
        """Run the script of a platform, and return its folder."""
        folder = self.setups / platform
        self.call("bash", self.script(platform), folder, self.clone)
        return folder

    def script(self, platform: str) -> Path:
        return self.clone / "bench" / "platforms" / f"{platform}.sh"

    @cached_property
    def wheel(self) -> Path:
        self.call("uv", "build", "--quiet", "--wheel", cwd=self.clone)
        return next(self.clone.glob("dist/*.whl"))

    def install(self) -> Path:
        """Let all later commands import flame from the wheel, and return where that lies."""
        site = self.folder / "site-packages"
        self.call("uv", "pip", "install", "--quiet", "--no-deps", "--target", site, self.wheel)
        self.environment["PYTHONPATH"] = str(site)
        return site

    def example(self, page: str, language: str) -> str:
        """Return the first block in this language on a page of the manual."""
        return re.findall(f"```{language}\n(.*?)```", (self.clone / page).read_text(), re.DOTALL)[0]
