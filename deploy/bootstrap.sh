#!/bin/sh
# Makes .venv from the hash-locked requirements: sh deploy/bootstrap.sh base|demo|dev
#
# Any python3 with venv can install the pinned uv into .uv/. The environment itself gets the Python of
# .python-version, the newest one for which each locked package has a wheel. Each candidate is run to find its version,
# since a program on PATH may be a shim. If none has that version, uv installs it.
# If the wanted set of packages or a larger one is installed, nothing happens, so every command can call this first.
# FENCEWATCH_PYTHON chooses the interpreter instead, which may be newer.
set -eu
cd "$(dirname "$0")/.."
umask 022

wanted=${1:-dev}
case $wanted in
    base | demo | dev) ;;
    *) echo "deploy/bootstrap.sh: '$wanted' is not one of base, demo, dev." >&2; exit 2 ;;
esac
stamp=.venv/.fencewatch
needed=$(cat .python-version)

say() { printf '%s\n' "$*" >&2; }
fail() { say "Fencewatch cannot set up: $*"; exit 1; }

# In a source zip, or a clone without symlinks, each link is a text file that holds its target. Recreate the links.
for link in deploy/package/fencewatch/*; do
    case ${link##*/} in *.*) continue ;; esac
    [ -f "$link" ] || continue
    target=$(cat "$link")
    [ -d "${link%/*}/$target" ] || fail "$link should link to the folder $target, which is missing."
    ln -s "$target" "$link.new" ||
        fail "this folder takes no symbolic links; move the checkout to a file system that does."
    rm "$link" && mv "$link.new" "$link"
done

rank() { case $1 in dev) echo 3 ;; demo) echo 2 ;; base) echo 1 ;; *) echo 0 ;; esac; }

# A virtual environment contains absolute paths, so the checksum includes the folder.
checksum() { { pwd; cat "requirements/$1.txt" requirements/uv.txt .python-version deploy/bootstrap.sh; } | cksum; }

if [ -r "$stamp" ] && .venv/bin/python -c '' 2>/dev/null; then
    read -r have < "$stamp"
    [ "$(rank "$have")" -gt "$(rank "$wanted")" ] && wanted=$have
    [ "$(sed 1d "$stamp")" = "$(checksum "$wanted")" ] && [ "$have" = "$wanted" ] && exit 0
fi

candidates() {
    if [ -n "${FENCEWATCH_PYTHON:-}" ]; then
        echo "$FENCEWATCH_PYTHON"
        return
    fi
    command -v "python$needed" || true
    for folder in "${PYENV_ROOT:-$HOME/.pyenv}/versions" \
        "${UV_PYTHON_INSTALL_DIR:-$HOME/.local/share/uv/python}" .uv/python; do
        for found in "$folder"/$needed*/bin/"python$needed" "$folder"/cpython-$needed*/bin/"python$needed"; do
            [ -x "$found" ] && echo "$found"
        done
    done
    for found in "/usr/bin/python$needed" "/usr/local/bin/python$needed"; do
        [ -x "$found" ] && echo "$found"
    done
    command -v python3 || true
    [ -x /usr/bin/python3 ] && echo /usr/bin/python3
    for found in "${PYENV_ROOT:-$HOME/.pyenv}"/versions/3.*/bin/python3; do
        [ -x "$found" ] && echo "$found"
    done
    return 0
}

python=    # runs the product
seed=      # installs uv: any Python 3 that can make a virtual environment
seen=      # the first one of another version, for the message
list=$(candidates)
IFS='
'
for candidate in $list; do
    version=$("$candidate" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null </dev/null) || continue
    case $version in 3.*) minor=${version#3.} ;; *) continue ;; esac
    if [ "$version" = "$needed" ] || { [ -n "${FENCEWATCH_PYTHON:-}" ] && [ "$minor" -gt "${needed#3.}" ]; }; then
        [ -n "$python" ] || python=$candidate
    elif [ -z "$seen" ]; then
        seen="$candidate is Python $version"
    fi
    if [ -z "$seed" ] && [ "$minor" -ge 8 ] && "$candidate" -c 'import ensurepip, venv' 2>/dev/null </dev/null; then
        seed=$candidate
    fi
    [ -n "$python" ] && [ -n "$seed" ] && break
done
unset IFS

if [ -z "$seed" ] && [ -z "$python$seen" ]; then
    fail "no python3 runs here; install the Debian packages python3 and python3-venv."
fi
[ -n "$seed" ] ||
    fail "${python:-$seen}, but it cannot make a virtual environment; install the Debian package python3-venv."

if ! .uv/bin/uv --version 2>/dev/null | grep -qF "uv $(sed -n 's/^uv==\([0-9.]*\).*/\1/p' requirements/uv.txt)"; then
    say "Installing the pinned uv into .uv/ ..."
    rm -rf .uv
    "$seed" -m venv .uv || fail "$seed cannot make a virtual environment; install the Debian package python3-venv."
    .uv/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes --only-binary :all: \
        --requirement requirements/uv.txt || fail "uv could not be installed; is a Python package index reachable?"
fi
# Hard links fail with a warning if uv's cache is on another file system, so files are copied.
UV_LINK_MODE=${UV_LINK_MODE:-copy}
export UV_LINK_MODE
# uv trusts the certificates of this machine, as pip does.
if [ -r /etc/ssl/certs/ca-certificates.crt ]; then
    UV_SYSTEM_CERTS=${UV_SYSTEM_CERTS:-1}
    export UV_SYSTEM_CERTS
fi

if [ -z "$python" ]; then
    say "No Python $needed here ($seen); asking uv to bring one ..."
    UV_PYTHON_INSTALL_DIR="$(pwd)/.uv/python" .uv/bin/uv python install --quiet --no-bin "$needed" ||
        fail "$seen, $needed is needed, and it could not be fetched;" \
            "install Python $needed, and name it in FENCEWATCH_PYTHON if it is not on the PATH."
    for found in .uv/python/cpython-$needed*/bin/python3; do python=$(pwd)/$found; done
fi

say "Installing requirements/$wanted.txt into .venv with $("$python" --version) ..."
rm -f "$stamp"
# The environment is replaced only if its interpreter is missing or too old, because programs may be running in it.
if ! .venv/bin/python -c "import sys; sys.exit(sys.version_info < (3, ${needed#3.}))" 2>/dev/null; then
    rm -rf .venv
    .uv/bin/uv venv --quiet --no-project --python "$python" .venv || fail "$python cannot be used for .venv."
fi
.uv/bin/uv pip sync --quiet --no-progress --python .venv/bin/python --require-hashes --only-binary :all: \
    "requirements/$wanted.txt" ||
    fail "the packages of requirements/$wanted.txt could not be installed; the lines above say why."
# This .pth file puts the package `fencewatch` on the import path. The path is relative to site-packages.
for packages in .venv/lib/python3*/site-packages; do
    echo ../../../../deploy/package > "$packages/fencewatch.pth"
done
# Create the `fencewatch` command, which an installed package gets from its entry point.
printf '#!/bin/sh\nexec "%s/.venv/bin/python" -m fencewatch "$@"\n' "$(pwd)" > .venv/bin/fencewatch
chmod 755 .venv/bin/fencewatch
{ echo "$wanted"; checksum "$wanted"; } > "$stamp"
