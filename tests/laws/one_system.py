"""Only flame/system asks for the platform, or uses what not every system has.

mypy finds a name that Windows or macOS lacks. This law finds the questions that would hide one from
mypy, and what exists everywhere but fails or acts otherwise on one system.
"""

import ast
import re

NAMES = re.compile(
    r"(fcntl|resource|termios|pty|pwd|grp|msvcrt|winreg|_winapi|multiprocessing\.forkserver)"
    r"|sys\.(platform|getwindowsversion)|platform\.(system|platform|uname|mac_ver|win32_ver)"
    r"|psutil\.(LINUX|WINDOWS|MACOS|POSIX)|signal\.(SIG(KILL|USR.|HUP|ALRM)|alarm|pthread_\w+)"
    r"|os\.(name|uname|fork|kill(pg)?|getppid|[gs]et(pgid|sid|e?uid)|sched_\w+|pread|pwrite)"
    r"|time\.process_time"
)
TEXTS = re.compile(r"/(proc|sys|dev|tmp)(/.*)?|forkserver")
ARGUMENTS = {"pass_fds", "preexec_fn", "process_group", "start_new_session", "creationflags"}


def one_system(tree):
    for node in ast.walk(tree):
        match node:
            case ast.Import(names):
                found = filter(NAMES.fullmatch, (each.name for each in names))
            case ast.ImportFrom(str(module), names):
                imported = (module, *(f"{module}.{each.name}" for each in names))
                found = filter(NAMES.fullmatch, imported)
            case ast.Attribute(ast.Name(owner), name):
                found = filter(NAMES.fullmatch, [f"{owner}.{name}"])
            case ast.Constant(str(text)) if TEXTS.fullmatch(text):
                found = [text]
            case ast.keyword(name) if name in ARGUMENTS:
                found = [name]
            case ast.Call(ast.Name("hasattr" | "getattr"), [ast.Name("os" | "signal"), *_]):
                found = [ast.unparse(node)]
            case ast.Call(ast.Name("get_context"), [ast.Constant("fork")]):
                found = ["fork"]
            case _:
                continue
        yield from ((node.lineno, what) for what in found)
