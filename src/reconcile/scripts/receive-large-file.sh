#!/bin/sh
# Writes the first bytes of standard input to a file that only root can read, if they have the expected hash.
# Usage: receive-large-file.sh PATH SIZE SHA256
set -eu
umask 077
part=${1%/*}/.${1##*/}.part
mkdir -p "${1%/*}"
trap 'rm -f "$part"' EXIT
head -c "$2" >"$part"
cat >/dev/null
[ "$(sha256sum <"$part" | cut -d ' ' -f 1)" = "$3" ] || { echo "$1 was corrupted in transfer" >&2; exit 1; }
sync "$part"
mv "$part" "$1"
sync "${1%/*}"
