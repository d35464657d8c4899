#!/bin/sh
# Creates the Makefile's virtual environment with the Python in .python-version, which uv finds or downloads.
#
#   sh make_venv.sh FOLDER [PYTHON]
#
# An existing environment is kept unless its Python is unsupported or differs from PYTHON.
set -eu
folder=$1 python=${2:-} version=$(cat .python-version)

fail() { echo "$1" >&2; exit 1; }

# Ray has wheels only for CPython, and none for free-threaded builds or for Intel builds on macOS.
is_supported() {
  "$1" -c '
import platform, sys, sysconfig
is_standard = platform.python_implementation() == "CPython" and not sysconfig.get_config_var("Py_GIL_DISABLED")
is_standard = is_standard and (sys.platform, platform.machine()) != ("darwin", "x86_64")
sys.exit(not (is_standard and "%d.%d" % sys.version_info[:2] == sys.argv[1]))' "$version" >/dev/null 2>&1
}

installation() { "$1" -c 'import os, sys; print(os.path.realpath(sys.base_prefix), sys.version)'; }

# Installs the locked uv into $tools with any Python. Debian's can have pip without venv.
install_uv() {
  # In the checkout, pyenv's python3 obeys .python-version, and fails if that version is missing.
  any=${python:-$(cd / && python3 -c 'import sys; print(sys.executable)')} || return
  set -- --quiet --disable-pip-version-check "$(grep '^uv==' constraints.txt)"
  if "$any" -m venv "$tools" >/dev/null 2>&1; then
    "$tools/bin/python" -m pip install "$@"
  else
    rm -rf "$tools" && "$any" -m pip install --target "$tools" "$@"
  fi
}

if [ "$(uname -sm)" = "Darwin x86_64" ]; then
  fail "Ray has no wheels for macOS on Intel: use Linux (deploy/Dockerfile builds an image), or Apple silicon without Rosetta."
fi
if [ -n "$python" ] && ! is_supported "$python"; then
  fail "PYTHON=$python is not a standard build of Python $version, which Raylog needs: omit PYTHON, and make finds or downloads one."
fi
if [ -f "$folder/pyvenv.cfg" ] && [ -x "$folder/bin/pip" ] && is_supported "$folder/bin/python"; then
  if [ -z "$python" ] || [ "$(installation "$python")" = "$(installation "$folder/bin/python")" ]; then exit 0; fi
fi

echo "Creating $folder with Python $version"
tools=.cache/uv-$$ uv=.cache/uv-$$/bin/uv
trap 'rm -rf "$tools"' EXIT
install_uv || uv=$(command -v uv) ||
  fail "pip could not install uv, which finds or downloads Python $version: install uv, or fix the error above (Debian and Ubuntu need the package python3-venv)."

if [ -n "$python" ]; then
  python=$("$python" -c 'import sys; print(sys._base_executable)') # PYTHON can be inside the folder that is replaced
else
  python="cpython-$version+gil-any-$(uname -m)" # uv downloads nothing for a request with +gil
  "$uv" python find --system "$python" >/dev/null 2>&1 || "$uv" python install --no-bin "$version" ||
    fail "uv could not download Python $version: install it yourself, or set UV_PYTHON_INSTALL_MIRROR to a mirror of uv's builds."
fi
"$uv" venv --quiet --clear --python "$python" "$folder"
# ensurepip needs no index, which may be known only to pip. Debian packages it separately.
"$folder/bin/python" -m ensurepip --default-pip >/dev/null 2>&1 || "$uv" pip install --quiet --python "$folder/bin/python" pip
