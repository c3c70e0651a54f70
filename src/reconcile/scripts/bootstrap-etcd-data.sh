#!/bin/sh
# Creates the data of a member of a new etcd cluster, by briefly running an etcd that no client can reach.
# Usage: bootstrap-etcd-data.sh MEMBER-NAME PEER-URL CLUSTER-TOKEN NAME=PEER-URL...
#
# The data moves into place only after the cluster's first quorum. A member that has data and no quorum would look like the
# rest of a lost cluster. Runs without "set -e".
name=$1 peer=$2 token=$3
shift 3
members=$(IFS=, && echo "$*") others=$(($# - 1))
if [ $others = 0 ]; then
	set -- --listen-peer-urls unix://peers:0
else
	set -- --listen-peer-urls "$peer" --peer-client-cert-auth --peer-trusted-ca-file "$REGENT_PKI/etcd/ca.crt" \
		--peer-cert-file "$REGENT_PKI/etcd/peer.crt" --peer-key-file "$REGENT_PKI/etcd/peer.key"
fi

# shellcheck disable=SC2164 # The directory holds kubeadm's configuration, so it exists.
cd /run/regent
log=/var/log/regent/etcd.log staged=$REGENT_ETCD_DATA/staged turns=1200 grace=30
: >$log
rm -rf "$staged"
install -d -m 700 "$REGENT_ETCD_DATA"
etcd --name "$name" --data-dir "$staged" --initial-cluster-token="$token" --heartbeat-interval 10 --election-timeout 100 \
	--initial-cluster "$members" --initial-advertise-peer-urls "$peer" \
	--listen-client-urls unix://clients:0 --advertise-client-urls unix://clients:0 "$@" >$log 2>&1 &
# A member that comes too late has to wait for the others' static pods, so they give it a moment.
has_met_all() { [ "$(grep -c '"peer became active"' $log)" -ge $others ] || [ $((grace -= 1)) -le 0 ]; }
until grep -q "ready to serve client requests" $log && has_met_all; do
	if ! kill -0 $! || [ $turns -le 0 ]; then
		echo "etcd did not bootstrap its cluster:"
		tail -n 5 $log
		exit 1
	fi
	turns=$((turns - 1))
	sleep 0.1
done
# The write-ahead log is complete. A graceful stop would take seconds to hand over the leadership.
[ $others = 0 ] || sleep 0.2
kill -KILL $!
wait
mv -T "$staged/member" "$REGENT_ETCD_DATA/member" && rmdir "$staged"
