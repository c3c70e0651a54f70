#!/bin/sh
# Creates the data of a new one-member etcd cluster, by briefly running an etcd that listens only on Unix sockets.
# Usage: bootstrap-etcd-data.sh MEMBER-NAME PEER-URL CLUSTER-TOKEN
# Runs without "set -e". The write-ahead log is complete once etcd reports that it is ready.
name=$1 peer=$2 token=$3

# shellcheck disable=SC2164 # The directory holds kubeadm's configuration, so it exists.
cd /run/regent
log=/var/log/regent/etcd.log turns=1200
: >$log
install -d -m 700 "$REGENT_ETCD_DATA"
etcd --name "$name" --data-dir "$REGENT_ETCD_DATA" --initial-cluster-token="$token" --heartbeat-interval 10 --election-timeout 100 \
	--initial-cluster "$name=$peer" --initial-advertise-peer-urls "$peer" \
	--listen-peer-urls unix://peers:0 --listen-client-urls unix://clients:0 --advertise-client-urls unix://clients:0 >$log 2>&1 &
until grep -q "ready to serve client requests" $log; do
	if ! kill -0 $! || [ $turns -le 0 ]; then
		echo "etcd did not bootstrap its cluster:"
		tail -n 5 $log
		exit 1
	fi
	turns=$((turns - 1))
	sleep 0.1
done
kill $!
wait
