#!/bin/sh
# Prints the state of kubeadm's files, etcd's data, containers and units as key=value lines, and then the node's
# certificates. Prints no private key and changes nothing. Runs without `set -e`: every key is optional.
# Arguments: the certificates to print, relative to the certificate directory, CAs first.
# The caller sets $pem (kubelet's client certificate) and $cut (the truncated kubeconfigs, each between spaces).
# shellcheck disable=SC2154

prefix=
found() {
	for file; do
		case $cut in *" $file "*) echo emptied=yes; continue ;; esac
		if [ -s "$file" ]; then echo "file=$prefix$file"; elif [ -f "$file" ]; then echo emptied=yes; fi
	done
}
found /var/lib/kubelet/config.yaml "$pem"
if cd /etc/kubernetes 2>/dev/null; then
	# shellcheck disable=SC2035 # The names are printed as they are, and never parsed as options.
	found *.conf manifests/*.yaml
	matches=$(grep -Ho -e '^ *server: .*' -e client-certificate-data: -e --initial-cluster-state=existing -e '^[ -]*image: .*' \
		admin.conf super-admin.conf kubelet.conf manifests/etcd.yaml \
		manifests/kube-apiserver.yaml manifests/kube-controller-manager.yaml manifests/kube-scheduler.yaml 2>/dev/null)
	echo "$matches"
	case $matches in
	*kubelet.conf:client-certificate-data:*) openssl x509 -noout -checkend 0 -in "$pem" >/dev/null 2>&1 && echo pinned=yes ;;
	esac
fi
if cd "$REGENT_PKI" 2>/dev/null; then
	# These files are reported under kubeadm's default name for their directory.
	prefix=pki/
	# shellcheck disable=SC2035
	found *.key *.crt *.pub etcd/*.key etcd/*.crt
	for ca in etcd/ca ca; do
		[ -s next/$ca.crt ] && cmp -s next/$ca.crt $ca.crt && echo rotating=yes && break
	done
fi
for file in "$REGENT_ETCD_DATA"/member/wal/*.wal; do [ -e "$file" ] && echo data=yes && break; done
# A container counts while its first process lives: containerd may notice only later that it was killed.
for task in /run/containerd/io.containerd.runtime.v2.task/k8s.io/*; do
	pid=self
	read -r pid 2>/dev/null <"$task/init.pid" || :
	[ -d "$task" ] && [ -e "/proc/$pid" ] && echo "task=${task##*/}"
done
print_units() { echo "units=$*"; }
# shellcheck disable=SC2046 # One word per unit.
print_units $(systemctl is-active regent-kubeadm kubelet containerd regent-backup regent-backup.timer)
echo '--- certificates'
kubernetes=/etc/kubernetes
cd "$REGENT_PKI" 2>/dev/null &&
	sed -sn -e 1F -e '/BEGIN CERT/,/END CERT/p' -e '0,/client-certificate-data/s/^ *client-certificate-data: //p' \
		"$@" "$pem" $kubernetes/admin.conf $kubernetes/super-admin.conf $kubernetes/controller-manager.conf $kubernetes/scheduler.conf 2>/dev/null
