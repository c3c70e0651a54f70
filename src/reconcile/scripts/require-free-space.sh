#!/bin/sh
# Creates a directory, and fails unless its file system has this much space left.
# Usage: require-free-space.sh DIRECTORY MIB
set -eu
umask 077
mkdir -p "$1"
# shellcheck disable=SC2046 # Word splitting strips the padding of df.
[ $(df --output=avail --block-size=1M "$1" | tail -n 1) -ge "$2" ] || {
	echo "$1 has less than $2 MiB free" >&2
	exit 1
}
