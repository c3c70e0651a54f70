#!/bin/sh
# Removes what kubeadm left on the node: files, containers and its etcd member's data.
# Usage: reset-kubeadm-node.sh all|keep-ca member|no-member
#
# On a node without a member, data in etcd's directory is that of another etcd, and stays.
# With keep-ca the cluster's CA stays, and a node with etcd data is refused. The caller defines two functions:
# archive_data_without_wal (archive-etcd-data-without-wal.sh) and clear_interrupted_restore (keep-data-before-restore.sh).
set -eu
mode=$1 etcd=$2

# shellcheck disable=SC2174 # Only the directory itself must be private.
mkdir -p -m 700 /var/log/regent
set +e
if [ "$mode" = keep-ca ]; then
	if [ "$etcd" = member ] && ls "$REGENT_ETCD_DATA"/member/wal/*.wal >/dev/null 2>&1; then
		echo 'cannot reset the node: it has etcd data' >&2
		exit 1
	fi
	rm -rf /run/regent/authority && mkdir -p /run/regent/authority
	cd "$REGENT_PKI" 2>/dev/null && [ -s ca.crt ] && [ -s ca.key ] && cp -p ca.crt ca.key /run/regent/authority
fi
cd /
# regent has removed the member already. kubeadm would not check the quorum, and would skip an unreachable member.
kubeadm reset --force --cert-dir "$REGENT_PKI" --skip-phases=remove-etcd-member >/var/log/regent/kubeadm-reset.log 2>&1
rm -rf "${REGENT_PKI:?}" /etc/kubernetes/*.conf /etc/kubernetes/manifests/* /etc/cni/net.d/.kubernetes*
if [ "$etcd" = member ]; then
	archive_data_without_wal
	rm -rf "${REGENT_ETCD_DATA:?}/member" "$REGENT_ETCD_DATA/staged"
	clear_interrupted_restore
fi
if [ "$mode" = keep-ca ]; then
	mkdir -p "$REGENT_PKI"
	find /run/regent/authority -type f -exec mv {} "$REGENT_PKI" \;
fi
systemctl stop kubelet
exit 0
