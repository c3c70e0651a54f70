#!/bin/sh
# Stops the node's control plane, and keeps etcd's data and kubeadm's files where nothing starts from them. Prints that
# directory. Takes no arguments. Needs keep-data-before-restore.sh.
set -eu
systemctl stop kubelet
mkdir -p /var/lib/regent
aside=$(mktemp -d "/var/lib/regent/before-restore-$(date -u -Idate)-XXXXXX")
[ ! -d /etc/kubernetes ] || cp -a /etc/kubernetes "$aside"
[ "$REGENT_PKI" = /etc/kubernetes/pki ] || [ ! -d "$REGENT_PKI" ] || cp -a "$REGENT_PKI" "$aside/certificates"
sync -f "$aside"
# Without its manifest, the member does not return after a reboot either.
rm -f /etc/kubernetes/manifests/etcd.yaml
pkill -KILL -x --ns $$ --nslist net "etcd|kube-(apiserver|controller|scheduler)" || true
[ ! -e "${REGENT_ETCD_DATA:?}/member" ] || mv "$REGENT_ETCD_DATA/member" "$aside"
sync
echo "$aside"
