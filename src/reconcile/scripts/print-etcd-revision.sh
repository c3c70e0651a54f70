#!/bin/sh
# Prints the last revision in the node's etcd database. Prints nothing if there is no data that etcd could start from.
# Takes no arguments. Reads a copy, because a running etcd locks its database.
set -eu
db=$REGENT_ETCD_DATA/member/snap/db
[ -s "$db" ] || exit 0
# Below, a failure of etcdutl means that there is no data worth keeping.
command -v etcdutl >/dev/null || { echo "etcdutl is not installed" >&2; exit 1; }
mkdir -p /var/lib/regent
copy=$(mktemp -d /var/lib/regent/data.XXXXXX)
trap 'rm -rf "$copy"' EXIT
cp "$db" "$copy/db"
etcdutl snapshot status "$copy/db" -w json 2>/dev/null | sed -n 's/.*"revision":\([0-9]*\).*/\1/p'
