#!/bin/sh
# Prints the packages that own Kubernetes' binaries, and the server's repositories. Changes nothing.
# The caller defines the function "os". The output has the format of describe-server.sh.
set +e
exec 2>/dev/null
echo "family $(os_family)"
for program in kubeadm kubelet kubectl crictl /opt/cni/bin/loopback; do
	path=$(command -v $program) && package=$(os owner "$path") && echo "package $package"
done
! command -v kubelet >/dev/null || os origin kubelet | sed 's/^/origin /'
os repositories | while IFS= read -r file; do
	[ ! -f "$file" ] || printf 'file %s %s\n' "$(base64 --wrap 0 <"$file")" "$file"
done
# Older guides add the repository's key to apt's own keys.
for key in /etc/apt/trusted.gpg.d/*kube* /etc/apt/trusted.gpg.d/*k8s*; do [ ! -f "$key" ] || echo "key $key"; done
exit 0
