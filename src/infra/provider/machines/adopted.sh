#!/bin/sh
# Observes an adopted node's server, and takes it out of its cluster. The first argument names a function.
set -eu
kubernetes=/etc/kubernetes
# The hashes of the binaries that upgrades have replaced and installed.
upgraded=/var/lib/regent/upgraded-binaries

# Prints that no lab owns the server, whether it is a node, and an identifier of this boot. A renewal that was killed may have left it
# without the first of these files; a reset removes all.
state() {
	if [ -e $kubernetes/kubelet.conf ] || [ -e $kubernetes/pki/ca.crt ] || [ -e $kubernetes/manifests/kube-apiserver.yaml ]; then
		echo "nobody running $(cat /proc/sys/kernel/random/boot_id)"
	else
		echo 'nobody undefined'
	fi
}

end_outage() { [ ! -f /run/regent-outage/outage.sh ] || sh /run/regent-outage/outage.sh revert >/dev/null; }

# Takes the server out of its cluster. Its packages stay, and get back the binaries that an upgrade has replaced.
# $1: the certificate directory.
release() {
	end_outage
	kubeadm reset --force --cert-dir "$1" --skip-phases=remove-etcd-member >/dev/null
	rm -rf /var/lib/regent/etcd-before-upgrade /var/lib/regent/manifests-before-upgrade /var/lib/regent/settings-before \
		/var/lib/regent/cluster-record
	[ ! -f /etc/regent/remove-services ] || sh /etc/regent/remove-services
	forget
	systemctl stop kubelet
	for program in kubeadm kubectl kubelet; do
		if ! path=$(command -v $program) || [ ! -e "$path.before-regent" ]; then continue; fi
		os undivert "$path" 2>/dev/null || true
		# A binary that the owner has installed since the upgrade stays.
		if grep -qsF "  $path" $upgraded && ! grep -qxF "$(sha256sum "$path")" $upgraded; then
			rm "$path.before-regent"
		else
			mv -f "$path.before-regent" "$path"
		fi
	done
	rm -f $upgraded
	rmdir /var/lib/regent 2>/dev/null || true
}

# Removes what regent needed on the server. regent may run there too, with files of its own beside these.
forget() {
	end_outage
	for image in $(ctr --namespace k8s.io images list --quiet 2>/dev/null | grep '^regent\.internal/' || true); do
		ctr --namespace k8s.io images remove "$image" >/dev/null
	done
	[ ! -f /run/regent-fault/revert ] || sh /run/regent-fault/revert
	rm -rf /run/regent-fault /run/regent/ssh-* /run/regent/authority /run/regent/*.yaml /run/regent/*.conf \
		/run/regent/backup.lock /var/lib/regent/images /var/lib/regent/lent /var/lib/regent/settings /var/lib/regent/pki /var/log/regent
	rmdir /run/regent /var/lib/regent 2>/dev/null || true
}

"$@"
