#!/bin/sh
# Prints the state of kubeadm's files, etcd's data, containers and units as key=value lines, and then the node's
# certificates. Prints no private key and changes nothing. Runs without `set -e`: every key is optional.
# Arguments: the certificates to print, relative to /etc/kubernetes/pki, CAs first.
# The caller sets $pem (kubelet's client certificate) and $cut (the truncated kubeconfigs, each between spaces).
# shellcheck disable=SC2154

found() {
	for file; do
		case $cut in *" $file "*) echo emptied=yes; continue ;; esac
		if [ -s "$file" ]; then echo "file=$file"; elif [ -f "$file" ]; then echo emptied=yes; fi
	done
}
found /var/lib/kubelet/config.yaml "$pem"
if cd /etc/kubernetes 2>/dev/null; then
	# shellcheck disable=SC2035 # The names are printed as they are, and never parsed as options.
	found *.conf manifests/*.yaml pki/*.key pki/*.crt pki/*.pub pki/etcd/*.key pki/etcd/*.crt
	matches=$(grep -Ho -e '^ *server: .*' -e client-certificate-data: -e --initial-cluster-state=existing \
		admin.conf super-admin.conf kubelet.conf manifests/etcd.yaml 2>/dev/null)
	echo "$matches"
	case $matches in
	*kubelet.conf:client-certificate-data:*) openssl x509 -noout -checkend 0 -in "$pem" >/dev/null 2>&1 && echo pinned=yes ;;
	esac
	for ca in etcd/ca ca; do
		[ -s pki/next/$ca.crt ] && cmp -s pki/next/$ca.crt pki/$ca.crt && echo rotating=yes && break
	done
fi
for file in /var/lib/etcd/member/wal/*.wal; do [ -e "$file" ] && echo data=yes && break; done
# A container counts while its first process lives: containerd may notice only later that it was killed.
for task in /run/containerd/io.containerd.runtime.v2.task/k8s.io/*; do
	pid=self
	read -r pid 2>/dev/null <"$task/init.pid" || :
	[ -d "$task" ] && [ -e "/proc/$pid" ] && echo "task=${task##*/}"
done
print_units() { echo "units=$*"; }
# shellcheck disable=SC2046 # One word per unit.
print_units $(systemctl is-active regent-kubeadm kubelet containerd regent-backup)
echo '--- certificates'
cd /etc/kubernetes/pki 2>/dev/null &&
	sed -sn -e 1F -e '/BEGIN CERT/,/END CERT/p' -e '0,/client-certificate-data/s/^ *client-certificate-data: //p' \
		"$@" "$pem" ../admin.conf ../super-admin.conf ../controller-manager.conf ../scheduler.conf 2>/dev/null
