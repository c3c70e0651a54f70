#!/bin/sh
# Takes a snapshot of the local etcd member and writes it to standard output.
# Usage: print-etcd-snapshot.sh TEMPORARY-DIRECTORY NEEDED-MIB
# The caller defines the function "etcd", which runs etcdctl with the member's credentials.
set -eu
directory=$1 needed=$2

mkdir -p "$directory"
# etcd exits when its disk is full.
# shellcheck disable=SC2046 # Word splitting strips the padding of df.
[ $(df --output=avail --block-size=1M "$directory" | tail -n 1) -ge "$needed" ] || {
	echo "an etcd snapshot needs $needed MiB free in $directory" >&2
	exit 1
}
snapshot=$(mktemp -d "$directory/snapshot.XXXXXX")
trap 'rm -rf "$snapshot"' EXIT
etcd snapshot save "$snapshot/etcd.db" >/dev/null 2>"$snapshot/log" || { cat "$snapshot/log" >&2; exit 1; }
cat "$snapshot/etcd.db"
