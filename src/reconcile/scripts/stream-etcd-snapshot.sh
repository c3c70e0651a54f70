#!/bin/sh
# Prints a snapshot of the etcd that this node's API server uses, with that API server's credentials. Changes nothing.
# Output: one line of JSON with etcd's revision, then either the line `gateway` and the JSON stream of etcd's gateway, or the
# line `raw` and the snapshot. Exits with 127 if the node has neither curl nor etcdctl. Needs api-server-flags.sh.
set -eu
PATH=$PATH:/usr/local/bin
ca=$(api_flag etcd-cafile) certificate=$(api_flag etcd-certfile) key=$(api_flag etcd-keyfile)
servers=$(api_flag etcd-servers | tr , ' ')
[ -n "$servers" ] || { echo "the API server's static pod names no etcd" >&2; exit 1; }
command -v curl >/dev/null || command -v etcdctl >/dev/null || exit 127

# curl and etcdctl have the same names for these.
set -- ${ca:+--cacert "$ca"} ${certificate:+--cert "$certificate"} ${key:+--key "$key"}
post() { curl --disable --silent --show-error --fail --http1.1 --noproxy '*' --connect-timeout 3 "$@"; }

# A member that answers a quorum read has every write that was acknowledged before.
for server in $servers; do
	if header=$(post "$@" --max-time 20 --data '{"key": "AA=="}' "${server%/}/v3/kv/range"); then
		printf '%s\ngateway\n' "$(printf %s "$header" | tr -d '\n')"
		post "$@" --data '{}' "${server%/}/v3/maintenance/snapshot"
		exit
	fi
done

# etcd's gateway may be switched off.
command -v etcdctl >/dev/null || { echo "no etcd member answers a quorum read" >&2; exit 1; }
for server in $servers; do
	header=$(etcdctl "$@" --endpoints "$server" --command-timeout 20s --write-out json get regent --keys-only) || continue
	size=$(etcdctl "$@" --endpoints "$server" --write-out json endpoint status | sed -n 's/.*"dbSize":\([0-9]*\).*/\1/p')
	# etcd exits when its disk is full.
	needed=$((${size:-0} / 1048576 + 256))
	# shellcheck disable=SC2046 # Word splitting strips the padding of df.
	[ $(df --output=avail --block-size=1M /var/tmp | tail -n 1) -ge $needed ] || {
		echo "an etcd snapshot needs $needed MiB free in /var/tmp" >&2
		exit 1
	}
	directory=$(mktemp -d /var/tmp/regent-snapshot.XXXXXX)
	trap 'rm -rf "$directory"' EXIT
	trap 'exit 130' HUP INT TERM PIPE
	etcdctl "$@" --endpoints "$server" snapshot save "$directory/etcd.db" >&2
	printf '%s\nraw\n' "$header"
	cat "$directory/etcd.db"
	exit
done
echo "no etcd member answers a quorum read" >&2
exit 1
