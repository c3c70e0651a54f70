#!/bin/sh
# Creates the data of a one-member etcd cluster from a snapshot, and deletes the snapshot.
# Usage: restore-etcd-snapshot.sh SNAPSHOT MEMBER-NAME PEER-URL ETCDUTL-RESTORE-FLAG...
set -eu
snapshot=$1 name=$2 peer=$3
shift 3

mkdir -p "$REGENT_ETCD_DATA"
cd "$REGENT_ETCD_DATA"
etcdutl snapshot restore "$snapshot" --data-dir restored --name "$name" \
	--initial-cluster "$name=$peer" --initial-advertise-peer-urls "$peer" "$@"
sync
mv --no-target-directory restored/member member
rm -rf restored "$snapshot"
