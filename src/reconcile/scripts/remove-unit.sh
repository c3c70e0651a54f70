#!/bin/sh
# Stops a unit that the plan no longer has, and removes its files. Does nothing if the node never had it.
# Usage: remove-unit.sh UNIT-FILE OTHER-FILE...
set -eu
[ -e "$1" ] || exit 0
systemctl disable --quiet --now "${1##*/}"
rm -f "$@"
