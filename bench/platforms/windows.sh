#!/usr/bin/env bash
# Sets up Windows' own CPython, C runtime and wheels under Wine: windows.sh FOLDER CHECKOUT
# It installs Debian's Wine. Then `FOLDER/bin/run PROGRAM.exe` runs a program, and FOLDER/bin/stop
# ends all programs of this folder.
set -euo pipefail
mkdir -p "$1/bin"; top=$(realpath "$1"); checkout=$(realpath "$2"); cd "$top"
version=$(cat "$checkout/.python-version")
[ ! -e ready ] || exit 0

apt-get -o DPkg::Lock::Timeout=150 install -qq -y --no-install-recommends \
    wine wine64 binutils-mingw-w64-x86-64
[ -e py/python.exe ] || CONDA_OVERRIDE_WIN=10 micromamba create -q -y -r "$top/mamba" -p "$top/py" \
    --platform win-64 --override-channels -c conda-forge "python=$version"
rm -rf mamba py/lib  # `lib` beside `Lib` would hide the standard library
uv pip install -q --python-platform x86_64-pc-windows-msvc --python-version "$version" \
    --target py/Lib/site-packages -c "$checkout/constraints.txt" \
    -r "$checkout/pyproject.toml" -r "$checkout/bench/platforms/for_tests.txt" pip
# Wine 8 lacks `CopyFile2` and parts of WMI. Python's `shutil` and `platform` do without them.
echo 'import _winapi, sys; vars(_winapi).pop("CopyFile2", None); sys.modules["_wmi"] = None' \
    > py/Lib/site-packages/wine.pth

cat > wine.sh <<END
export WINEPREFIX="$top/prefix" WINEPATH="Z:$top/py;Z:$top/py/Library/bin" WINEDEBUG=-all LC_ALL=C.UTF-8
# Microsoft's C runtime, from conda-forge: Wine's own lacks functions that NumPy calls.
native=ucrtbase,msvcp140,msvcp140_1,msvcp140_2,msvcp140_atomic_wait,vcruntime140,vcruntime140_1,vcomp140
export WINEDLLOVERRIDES="\$native=n,b;mscoree,mshtml,winedbg.exe,winemenubuilder.exe="
export KMP_AFFINITY=disabled  # Wine 8 has no NUMA calls
END
cat > bin/run <<END
#!/bin/bash
. "$top/wine.sh"; set -o pipefail
# Wine's services would keep the pipe open, so another program starts them.
wineserver -p10 < /dev/null &> /dev/null; /usr/lib/wine/wine64 cmd /c exit < /dev/null &> /dev/null
: | /usr/lib/wine/wine64 "\$@" 2>&1 | cat  # Python under Wine needs pipes as its streams
END
printf '#!/bin/bash\n. "%s/wine.sh"; exec wineserver -k\n' "$top" > bin/stop
chmod +x bin/*
bin/run winecfg -v win10

# Wheels in Rust ask for random bytes by a function that Wine 8 has only under its older name.
printf 'LIBRARY bcryptprimitives\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' > random.def
x86_64-w64-mingw32-as /dev/null -o empty.o
x86_64-w64-mingw32-ld --shared -e 0 empty.o random.def -o prefix/drive_c/windows/system32/bcryptprimitives.dll
touch ready
