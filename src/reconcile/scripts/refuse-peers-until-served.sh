#!/bin/sh
# Refuses other nodes' connections to the etcd member that starts next, until it serves them, or for a minute. Returns at once.
# Usage: refuse-peers-until-served.sh PEER-URL
#
# A starting member listens, asks each peer for its state, and only then serves. Members that start together would wait for
# each other until their requests time out (measured: 11 s). Runs without "set -e".
table='ip regent-etcd-starts' port=${1##*:} pki=$REGENT_PKI/etcd
nft "table $table { chain input { type filter hook input priority filter; iif != lo tcp dport $port reject with tcp reset; }; }" || exit 0
(
	trap 'nft "delete table $table"' EXIT
	trap exit TERM
	socat -u OPEN:/dev/null "TCP:${1#*//},retry=1200,interval=0.05"
	curl --disable --noproxy '*' --max-time 10 --cacert "$pki/ca.crt" --cert "$pki/peer.crt" --key "$pki/peer.key" "$1/version"
) >/dev/null 2>&1 &
