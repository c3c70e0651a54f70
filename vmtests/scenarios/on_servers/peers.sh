#!/bin/sh
# Fragment: the owner's changes to the tutorial's first server, and what its new peers must then have.
cd /root || exit
export KUBECONFIG=/etc/kubernetes/admin.conf

# Builds one package from files of this server. Arguments: its name, and the files.
package() {
	name=$1 tree=/var/lib/packaging
	shift
	mkdir -p $tree/DEBIAN
	cp --parents "$@" $tree
	printf '%s\n' "Package: $name" "Version: $(kubeadm version --output short | tr -d v)-1.1" 'Architecture: amd64' \
		'Maintainer: rack' "Description: $name" >$tree/DEBIAN/control
	dpkg-deb -Znone --build $tree "$name.deb" >/dev/null
	cat $tree/DEBIAN/control
	printf '%s\n' "Filename: ./$name.deb" "Size: $(stat -c %s "$name.deb")" "SHA256: $(sha256sum "$name.deb" | cut -c 1-64)" ''
	rm -r $tree
}

# Replaces the downloaded binaries with packages from a repository on the shared disk.
use_packages() {
	mkdir -p /srv/nas/kubernetes /etc/apt/keyrings /etc/apt/sources.list.d
	cd /srv/nas/kubernetes || exit
	{
		package kubelet /usr/bin/kubelet /usr/lib/systemd/system/kubelet.service
		package kubeadm /usr/bin/kubeadm /usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf
	} >Packages
	dpkg --install kubelet.deb kubeadm.deb >/dev/null
	: >/etc/apt/keyrings/kubernetes.gpg
	echo 'deb [trusted=yes signed-by=/etc/apt/keyrings/kubernetes.gpg] file:/srv/nas/kubernetes ./' >/etc/apt/sources.list.d/kubernetes.list
}

# Settings that kubeadm applies and does not record.
before_init() {
	mkdir -p patches /srv/auth
	echo 'hidden-token,ada,1' >/srv/auth/tokens.csv
	echo '198.18.0.1 keys.corp.example' >>/etc/hosts
	cat >patches/kube-apiserver+json.yaml <<-end
		- {op: add, path: /spec/containers/0/command/-, value: --max-requests-inflight=777}
		- {op: add, path: /spec/containers/0/command/-, value: --token-auth-file=/auth/tokens.csv}
		- {op: add, path: /spec/containers/0/command/-, value: "--service-account-jwks-uri=https://keys.corp.example/jwks"}
		- {op: add, path: /spec/containers/0/env, value: [{name: OWN_TOKEN, value: hidden-value}]}
		- {op: add, path: /spec/containers/0/volumeMounts/-, value: {name: auth, mountPath: /auth, readOnly: true}}
		- {op: add, path: /spec/volumes/-, value: {name: auth, hostPath: {path: /srv/auth, type: Directory}}}
	end
	echo 'imageMinimumGCAge: 7m0s' >patches/kubeletconfiguration.yaml
	echo 'KUBELET_EXTRA_ARGS=--max-pods=77' >/etc/default/kubelet
	mkdir -p /etc/systemd/system/kubelet.service.d
	printf '%s\n' '[Service]' 'Environment=GOGC=150' >/etc/systemd/system/kubelet.service.d/own.conf
	printf '%s\n' '[plugins."io.containerd.grpc.v1.cri".registry.configs."private.example".auth]' 'username = "ada"' \
		'password = "hidden-password"' >>/etc/containerd/config.toml
	systemctl daemon-reload
	systemctl restart containerd
}

# A certificate name that the ConfigMap lacks, a static pod whose image is in no registry, and an NFS volume.
after_init() {
	kubectl --namespace kube-system get configmap kubeadm-config --output yaml |
		sed '/certSANs:/d; /- old.corp.example/d' | kubectl replace --filename -
	ctr --namespace k8s.io images pull --hosts-dir /etc/containerd/certs.d registry.rack.example/busybox:rack >/dev/null
	ctr --namespace k8s.io images tag registry.rack.example/busybox:rack registry.rack.example/only-here:1
	cat >/etc/kubernetes/manifests/own.yaml <<-end
		apiVersion: v1
		kind: Pod
		metadata: {name: own, namespace: default}
		spec:
		  hostNetwork: true
		  containers:
		  - name: own
		    image: registry.rack.example/only-here:1
		    command: [httpd, -f, -p, "\$(LISTEN)"]
		    env: [{name: LISTEN, value: "198.18.0.21:8099"}]
	end
	install /dev/null /usr/sbin/mount.nfs
	kubectl apply --filename - <<-end
		apiVersion: v1
		kind: PersistentVolume
		metadata: {name: data}
		spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], nfs: {server: 198.18.0.1, path: /data}}
	end
}

# Fails unless standard input has this text in exactly one line.
has() { [ "$(grep -c -- "$1")" = 1 ] || { echo "not exactly once: $1" >&2 && exit 1; }; }

is_a_copy() {
	kubelet=/proc/$(systemctl show --property MainPID --value kubelet)
	tr '\0' '\n' <"$kubelet/cmdline" | has --max-pods=77
	tr '\0' '\n' <"$kubelet/environ" | has GOGC=150
	has 'imageMinimumGCAge: 7m0s' </var/lib/kubelet/config.yaml
	containerd config dump | has hidden-password
	# regent pins the images that it imports from the store.
	ctr --namespace k8s.io images list | grep -v -e pause -e ^sha256 | { ! grep pinned=pinned; }
	[ ! -e /run/regent/patches ]
}

is_a_worker() {
	is_a_copy
	apt-mark showhold | xargs | has '^kubeadm kubelet$'
	dpkg --verify kubelet kubeadm | { ! grep .; }
	[ -e /etc/apt/keyrings/kubernetes.gpg ]
	[ ! -e /etc/kubernetes/manifests/own.yaml ]
}

is_a_control_plane_node() {
	is_a_copy
	cd /etc/kubernetes/manifests || exit
	for text in --max-requests-inflight=777 --token-auth-file hidden-value; do has $text <kube-apiserver.yaml; done
	has 'listen-metrics-urls=.*198.18.0.22:2381' <etcd.yaml
	has 'initial-cluster=.*server1' <etcd.yaml
	curl -sfk --header 'Authorization: Bearer hidden-token' https://127.0.0.1:6443/api | has APIVersions
	curl -sf --cacert ../pki/ca.crt --resolve old.corp.example:6443:127.0.0.1 https://old.corp.example:6443/readyz | has ok
	kubectl wait --for condition=Ready --timeout 60s pod/own-server2
	curl -s -o /dev/null --retry 5 --retry-connrefused http://198.18.0.22:8099/
}
