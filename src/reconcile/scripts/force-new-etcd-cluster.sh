#!/bin/sh
# Turns the node's etcd data into that of a new one-member cluster, and keeps the old data.
# Usage: force-new-etcd-cluster.sh ETCDUTL-RESTORE-FLAG...
# Needs keep-data-before-restore.sh.
set -eu

# Swaps two directories atomically, so that etcd always has one. GNU mv can do that since 9.5. Otherwise renameat2(2) is
# called with AT_FDCWD and RENAME_EXCHANGE: by Perl, which every Debian and Ubuntu has, or by Python, which dnf needs.
exchange() {
	! mv --exchange --no-target-directory "$@" 2>/dev/null || return 0
	case $(uname -m) in aarch64) call=276 ;; *) call=316 ;; esac
	if command -v perl >/dev/null; then
		perl -e "exit(0 != syscall $call, -100, shift, -100, shift, 2)" "$@"
	else
		python3 -c 'import ctypes, sys; a, b = map(str.encode, sys.argv[1:]); sys.exit(ctypes.CDLL(None).renameat2(-100, a, -100, b, 2) != 0)' "$@"
	fi
}
flag() { sed -n "s/^ *- --$1=//p" /etc/kubernetes/manifests/etcd.yaml | head -n 1; }

cd "$REGENT_ETCD_DATA"
[ -s member/snap/db ]
name=$(flag name) peer=$(flag initial-advertise-peer-urls)
systemctl stop kubelet
# On SIGTERM etcd first writes everything that it has applied to its database.
turns=300
pkill -TERM -x --ns $$ --nslist net etcd || true
while pgrep -x --ns $$ --nslist net etcd >/dev/null; do
	turns=$((turns - 1))
	[ $turns -gt 0 ] || { echo "etcd did not exit after SIGTERM" >&2; exit 1; }
	sleep 0.1
done
# The control plane must not keep its caches of the old cluster.
pkill -KILL -x --ns $$ --nslist net "kube-(apiserver|controller|scheduler)" || true
# shellcheck disable=SC2086 # Word splitting strips trailing blanks from the manifest's values.
etcdutl snapshot restore member/snap/db --skip-hash-check --data-dir restored --name $name \
	--initial-cluster $name=$peer --initial-advertise-peer-urls $peer "$@"
touch member/before-restore
sync
exchange restored/member member || { echo "the file system of $REGENT_ETCD_DATA cannot swap directories atomically" >&2; exit 1; }
keep restored/member
rm -rf restored
systemctl start kubelet
