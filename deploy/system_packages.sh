#!/bin/sh
# Installs the packages of system_packages.txt that this machine lacks, if root calls it and there is apt.
# It never fails: tests that lack a package are skipped, and say so.
set -u
[ "$(id -u)" = 0 ] && command -v apt-get > /dev/null || exit 0
PATH=$PATH:/usr/sbin:/sbin

has_any() {
    IFS=,
    for sign in $1; do
        case $sign in
            /*) [ -e "$sign" ] && return ;;
            *) command -v "$sign" > /dev/null && return ;;
        esac
    done
    return 1
}

missing= services=
while read -r package signs starts; do
    case $package in '' | '#'*) continue ;; esac
    (has_any "$signs") || missing="$missing $package" services="$services $starts"
done < "$(dirname "$0")/system_packages.txt"
# Debian's python3 has no ensurepip without python3-venv. Another interpreter may have it.
(for python in python3.14 python3 /usr/bin/python3; do
    "$python" -c 'import ensurepip, venv' 2> /dev/null && exit
done) || missing="$missing python3-venv"
[ -n "$missing" ] || exit 0

echo "Installing the system packages$missing ..." >&2
export DEBIAN_FRONTEND=noninteractive
install() { apt-get install -q -y --no-install-recommends --no-remove "$@"; }
apt-get update -q
# If apt cannot install one package, it installs none. So each gets a second try by itself.
install $missing || for package in $missing; do
    install "$package" || echo "apt could not install $package. Tests that need it are skipped." >&2
done
# Debian starts a server when it is installed, some of them on all addresses. The tests start their own.
if command -v systemctl > /dev/null; then
    for service in $services; do
        systemctl disable "$service"
        systemctl stop "$service"
    done > /dev/null 2>&1
fi
exit 0
