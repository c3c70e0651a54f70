# Has the server be a registry with kube-proxy of one more version. That image has iptables, as Kubernetes' own has; regent's has nft alone.
systemctl start containerd
mkdir -p /root/registry
cd /root/registry
rm -f layer config
image=registry.k8s.io/kube-proxy:VERSION
ctr --namespace k8s.io images mount $image /mnt >/dev/null
tar -cf layer -C /mnt . /etc/alternatives /usr/sbin/*tables* /usr/lib/x86_64-linux-gnu/xtables
ctr --namespace k8s.io images unmount --rm /mnt >/dev/null
ctr --namespace k8s.io images remove $image >/dev/null

digest() { echo "sha256:$(sha256sum "$1" | cut -c 1-64)"; }
# Has a file be found by its digest, and describes it.
part() {
	ln "$1" "$(digest "$1")"
	printf '{"mediaType": "application/vnd.oci.image.%s", "digest": "%s", "size": %s}' "$2" "$(digest "$1")" "$(stat -c %s "$1")"
}
cat >config <<end
{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["$(digest layer)"]}}
end
cat >VERSION <<end
{"schemaVersion": 2, "config": $(part config config.v1+json), "layers": [$(part layer layer.v1.tar)]}
end
ln VERSION "$(digest VERSION)"

# Answers with the file that the last part of a path names.
cat >answer <<'end'
read -r _ path _
while read -r header && [ ${#header} -gt 1 ]; do :; done
path=${path%%\?*}
printf 'HTTP/1.0 200 OK\r\nContent-Type: application/vnd.oci.image.manifest.v1+json\r\n\r\n'
cat "/root/registry/${path##*/}"
end
systemctl is-active --quiet registry ||
	systemd-run --quiet --unit registry systemd-socket-activate --accept --inetd --listen 5000 sh /root/registry/answer
