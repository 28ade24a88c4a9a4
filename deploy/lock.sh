#!/bin/sh
# Writes requirements/*.txt from *.in, and lists the locked packages that have a newer release.
# npm packages are locked by `npm install --package-lock-only`, in each folder of requirements/ with a package.json.
# Arguments are passed to uv: sh deploy/lock.sh --upgrade, or --upgrade-package django
# The files contain only versions and hashes: no address of a package index, no path and no header.
set -eu
cd "$(dirname "$0")/../requirements"
resolve() {
    ../.uv/bin/uv pip compile --quiet --no-python-downloads --universal --python-version "$(cat ../.python-version)" \
        --no-header --no-annotate \
        --no-emit-index-url --no-emit-find-links "$@"
}
# Oban's dependency erlpack has no wheel, and would need a compiler. deploy/demo/attached/erlpack.py stands in for it.
# Nor has steady-queue's crontab, which only its recurring tasks use. The tests' application stands in for it.
compile() { resolve --generate-hashes --no-emit-package erlpack --no-emit-package crontab --output-file "$@"; }
compile uv.txt uv.in
compile dev.txt dev.in "$@"
# The smaller sets get the versions that the tests use.
compile demo.txt --constraint dev.txt demo.in "$@"
compile base.txt --constraint dev.txt base.in "$@"
compile peers.txt peers.in "$@"
compile procrastinate.txt procrastinate.in "$@"
compile project.txt project.in "$@"
compile schemathesis.txt schemathesis.in "$@"

# Each package is resolved without the others, so that no version range hides its newest release.
versions() { sed -n 's/^\([A-Za-z0-9._-]*\)[^ =]*==\([^ ]*\).*/\1 \2/p' "$@" | sort -u; }
locked=$(versions uv.txt dev.txt)
newest=$(printf '%s\n' "$locked" | cut -d ' ' -f 1 | sort -u | resolve --no-deps - | versions)
printf '%s\n' "$newest" | while read -r name version; do
    printf '%s\n' "$locked" | grep -qxF "$name $version" ||
        echo "$name $(printf '%s\n' "$locked" | sed -n "s/^$name //p" | paste -sd ,) is locked, and $version is out"
done
