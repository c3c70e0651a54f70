#!/bin/sh
# Gives the copy of another node's backup its name, if it is complete.
# Usage: accept-backup-copy.sh COPY PATH SHA256
set -eu
[ "$(sha256sum <"$1" | cut -d ' ' -f 1)" = "$3" ] || { echo "$2 was corrupted in transfer" >&2; exit 1; }
sync "$1"
mv "$1" "$2"
sync "${2%/*}"
