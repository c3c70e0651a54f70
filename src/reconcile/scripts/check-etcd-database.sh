#!/bin/sh
# Checks every page of the node's etcd database. Prints `revision=N` if it is sound, and else `damaged=` and etcd's error.
# Fails if it cannot tell. Takes no arguments. Reads a copy, because a running etcd locks its database.
set -eu
db=$REGENT_ETCD_DATA/member/snap/db
[ -s "$db" ] || { echo "damaged=$db is empty or missing"; exit 0; }
mkdir -p /var/lib/regent
copy=$(mktemp -d /var/lib/regent/data.XXXXXX)
trap 'rm -rf "$copy"' EXIT
cp "$db" "$copy/db"
status=0
etcdutl snapshot status "$copy/db" -w json >"$copy/out" 2>"$copy/error" || status=$?
# etcdutl appends the key and the value that it could not parse, which may be a Secret.
error=$(sed -En '/^(Error|panic|fatal error): /{s/,? key: .*//;p;q}' "$copy/error")
case $status,$error in
0,*) sed -n 's/.*"revision":\([0-9]*\).*/revision=\1/p' "$copy/out" ;;
*, | *'out of memory'* | *'allocate memory'* | *newosproc*) echo "etcdutl exited with status $status $error" >&2; exit 1 ;;
*)
	# A write during the copy tears only the copy.
	[ "$(cksum <"$db")" = "$(cksum <"$copy/db")" ] || { echo "$db changed while it was copied" >&2; exit 1; }
	echo "damaged=$error"
	;;
esac
