#!/bin/bash
# Adds one Kubernetes release to the test mirror's directory. Skips what is there already.
#
# Usage: fill.sh MIRROR VERSION, with these variables:
#   KUBERNETES                 the directory of that release's binaries, and optionally of etcd-RELEASE and its tools
#   NODE_ROOT                  a node's root file system from the store, for containerd, runc and the CNI plugins
#   DEBIAN                     the URL of a Debian mirror, for the images' lowest layer and for etcd
#   COREDNS, PAUSE             the store's binaries, which stand in for every version
#   GO, MODULES                the store's go command and images/go, for etcd
#   CONTAINERD, RUNC, CNI      the versions under which the node's binaries are published
#
# MIRROR/www has the layout of dl.k8s.io and of GitHub's release assets. MIRROR/images/REPOSITORY/TAG is an OCI layout.
set -euo pipefail
mirror=$1 version=$2
minor=${version%.*}
github=$mirror/www/github.com
mkdir -p "$mirror"
work=$(mktemp -d "$mirror/work.XXXXXX")
trap 'rm -rf "$work"' EXIT

sum() { sha256sum <"$1" | cut -d ' ' -f 1; }

# pack DIRECTORY MEMBER...: prints a reproducible tar archive.
pack() {
	tar --create --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --format=posix \
		--pax-option='exthdr.name=%d/PaxHeaders/%f,delete=atime,delete=ctime' \
		--xattrs --xattrs-include=security.capability --directory "$@"
}

# on_node PATH...: prints the first of these paths that is no symbolic link in the node's root.
on_node() {
	local path
	for path; do
		[ ! -e "$NODE_ROOT/$path" ] || [ -L "$NODE_ROOT/$path" ] || { echo "$NODE_ROOT/$path" && return; }
	done
	echo "$NODE_ROOT has none of $*" >&2
	return 1
}

# publish DIRECTORY: moves the finished $work/assets there.
publish() {
	mkdir -p "$(dirname "$1")"
	mv -T "$work/assets" "$1"
}

# begin DIRECTORY: fails if it exists, and otherwise empties $work/assets and $work/tree.
begin() {
	[ ! -e "$1" ] || return 1
	rm -rf "$work/tree" "$work/assets"
	mkdir "$work/tree" "$work/assets"
}

# debian: unpacks Debian's etcd into $mirror/debian/etcd, and the images' lowest layer into $mirror/debian/base. That has
# the dynamic loader for conda-forge's binaries, and the tools for kube-proxy's iptables and nftables modes.
# As upstream's, that layer is Debian 12's, with nft 1.0.6.
debian() {
	local base=$work/assets/base name extract=(mmdebstrap --quiet --mode=root --variant=extract --format=directory)
	begin "$mirror/debian" || return 0
	"${extract[@]}" --include=base-files,libc6,conntrack,iptables,netbase,nftables bookworm "$base" "$DEBIAN" >&2
	"${extract[@]}" --include=etcd-client,etcd-server trixie "$work/tree" "$DEBIAN" >&2
	mkdir "$work/assets/etcd"
	mv "$work"/tree/usr/bin/etcd{,ctl,utl} "$work/assets/etcd"
	rm -rf "${base:?}"/{dev/*,usr/lib/*/gconv,usr/share/{doc,locale,man},var/cache,var/lib}
	for name in ip{,6}tables{,-restore,-save}; do ln -s xtables-nft-multi "$base/usr/sbin/$name"; done
	publish "$mirror/debian"
}

# etcd_binaries RELEASE: prints a directory with etcd, etcdctl and etcdutl that report this release. Unless Debian or the
# store has it, they are compiled from the newest module of the same minor version, so each further release costs only a link.
etcd_binaries() {
	local out=$mirror/etcd/$1 module name
	[[ $("$mirror/debian/etcd/etcd" --version) != "etcd Version: $1"$'\n'* ]] || out=$mirror/debian/etcd
	module=$(printf '%s\n' "$MODULES/etcd-${1%.*}".* | sort --version-sort | tail -n 1)
	if [ ! -e "$out" ] && [ -e "$KUBERNETES/etcd-$1" ]; then
		out=$work/etcd-$1
		for name in etcd etcdctl etcdutl; do install -D "$KUBERNETES/$name-$1" "$out/$name" || return; done
	elif [ ! -e "$out" ]; then
		for name in server:etcd etcdctl:etcdctl etcdutl:etcdutl; do
			CGO_ENABLED=0 GOTOOLCHAIN=local "$GO" -C "$module" build -buildvcs=false -trimpath \
				'-gcflags=all=-dwarf=false -d=gcstart=512' -o "$work/etcd/${name#*:}" \
				-ldflags "-s -w -buildid= -X go.etcd.io/etcd/api/v3/version.Version=$1" \
				"go.etcd.io/etcd/${name%:*}/v3" >&2 || return
		done
		mkdir -p "$mirror/etcd"
		mv -T "$work/etcd" "$out"
	fi
	echo "$out"
}

etcd_release() {
	local at=$github/etcd-io/etcd/releases/download/v$1 name=etcd-v$1-linux-amd64 binaries
	begin "$at" || return 0
	binaries=$(etcd_binaries "$1")
	cp -rl "$binaries" "$work/tree/$name"
	pack "$work/tree" "$name" | gzip -n1 >"$work/assets/$name.tar.gz"
	(cd "$work/assets" && sha256sum "$name.tar.gz" >SHA256SUMS)
	publish "$at"
}

# blob MEDIA-TYPE: stores standard input in the layout $work/assets, and prints its descriptor.
blob() {
	local digest
	cat >"$work/blob"
	digest=$(sum "$work/blob")
	jq -cn --arg type "application/vnd.oci.image.$1" --arg digest "sha256:$digest" \
		--argjson size "$(stat -c %s "$work/blob")" '{mediaType: $type, digest: $digest, size: $size}'
	mkdir -p "$work/assets/blobs/sha256"
	mv "$work/blob" "$work/assets/blobs/sha256/$digest"
}

# manifest ARCHITECTURE USER ENTRYPOINT TREE...: stores an image with one layer per tree, and prints its descriptor.
manifest() {
	local architecture=$1 user=$2 entrypoint=$3 tree layers='' ids=() config
	shift 3
	for tree; do
		pack "$tree" . >"$work/layer"
		ids+=("sha256:$(sum "$work/layer")")
		layers+=$(gzip -n1 <"$work/layer" | blob layer.v1.tar+gzip)
	done
	config=$(jq -cn --arg architecture "$architecture" --arg user "$user" --arg entrypoint "$entrypoint" '{
		architecture: $architecture, os: "linux", rootfs: {type: "layers", diff_ids: $ARGS.positional},
		config: {User: $user, Entrypoint: [$entrypoint], WorkingDir: "/",
			Env: ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}
	}' --args "${ids[@]}" | blob config.v1+json)
	jq -cs --argjson config "$config" \
		'{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", config: $config, layers: .}' \
		<<<"$layers" | blob manifest.v1+json |
		jq -c --arg architecture "$architecture" '.platform = {architecture: $architecture, os: "linux"}'
}

# image NAME:TAG: stores an image for several architectures. Only amd64 has a binary, so a client must choose.
# By default, containerd takes 386 for its own too.
image() {
	local name=${1%:*} tag=${1##*:} user=0 base=() entrypoint binaries manifests
	begin "$mirror/images/$name/$tag" || return 0
	entrypoint=/usr/local/bin/$name
	case $name in
		pause)
			user=65535:65535 entrypoint=/pause
			install "$PAUSE" "$work/tree/pause"
			;;
		coredns/coredns)
			user=65532:65532 entrypoint=/coredns
			install "$COREDNS" "$work/tree/coredns"
			setcap cap_net_bind_service=+ep "$work/tree/coredns"
			;;
		etcd)
			base=("$mirror/debian/base")
			binaries=$(etcd_binaries "${tag%-*}")
			install -D -t "$work/tree/usr/local/bin" "$binaries"/*
			;;
		*)
			base=("$mirror/debian/base")
			install -D "$KUBERNETES/$name" "$work/tree$entrypoint"
			;;
	esac
	mkdir -p "$work/empty"
	manifests=$(for other in 386 arm arm64; do manifest "$other" "$user" "$entrypoint" "$work/empty"; done)
	manifests+=$(manifest amd64 "$user" "$entrypoint" "${base[@]}" "$work/tree")
	jq -cs '{schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: .}' <<<"$manifests" |
		blob index.v1+json | jq -c '{schemaVersion: 2, manifests: [.]}' >"$work/assets/index.json"
	echo '{"imageLayoutVersion": "1.0.0"}' >"$work/assets/oci-layout"
	publish "$mirror/images/$name/$tag"
}

debian

at=$mirror/www/dl.k8s.io/release/v$version/bin/linux/amd64
if begin "$at"; then
	for name in kubeadm kubectl kubelet; do
		ln -s "$KUBERNETES/$name" "$work/assets/$name"
		printf %s "$(sum "$KUBERNETES/$name")" >"$work/assets/$name.sha256"
	done
	publish "$at"
fi
printf v%s "$version" >"$mirror/www/dl.k8s.io/release/stable-$minor.txt"

at=$github/containerd/containerd/releases/download/v$CONTAINERD name=containerd-static-$CONTAINERD-linux-amd64.tar.gz
if begin "$at"; then
	install -D -t "$work/tree/bin" "$NODE_ROOT"/usr/bin/{containerd,containerd-shim-runc-v2,ctr}
	pack "$work/tree" bin | gzip -n1 >"$work/assets/$name"
	(cd "$work/assets" && sha256sum "$name" >"$name.sha256sum")
	publish "$at"
fi

# The real list is clear-signed. This one has the same form, without a valid signature.
at=$github/opencontainers/runc/releases/download/v$RUNC
if begin "$at"; then
	cp "$(on_node usr/local/sbin/runc usr/sbin/runc usr/bin/runc)" "$work/assets/runc.amd64"
	: >"$work/assets/runc.arm64"
	sums=$(cd "$work/assets" && sha256sum runc.amd64 runc.arm64)
	printf '%s\n' '-----BEGIN PGP SIGNED MESSAGE-----' 'Hash: SHA256' '' "$sums" '-----BEGIN PGP SIGNATURE-----' '' \
		'-----END PGP SIGNATURE-----' >"$work/assets/runc.sha256sum"
	publish "$at"
fi

at=$github/containernetworking/plugins/releases/download/v$CNI name=cni-plugins-linux-amd64-v$CNI.tgz
if begin "$at"; then
	pack "$(on_node opt/cni/bin usr/lib/cni)" . | gzip -n1 >"$work/assets/$name"
	(cd "$work/assets" && sha256sum "$name" >"$name.sha256")
	publish "$at"
fi

at=$github/kubernetes-sigs/cri-tools/releases/download/v$minor.0 name=crictl-v$minor.0-linux-amd64.tar.gz
if begin "$at"; then
	printf '#!/bin/sh\necho "the test mirror has no real crictl" >&2\nexit 1\n' | install /dev/stdin "$work/tree/crictl"
	pack "$work/tree" crictl | gzip -n1 >"$work/assets/$name"
	sum "$work/assets/$name" >"$work/assets/$name.sha256"
	publish "$at"
fi

# pause:3.10.1 is containerd's sandbox image.
images=$("$KUBERNETES/kubeadm" config images list --kubernetes-version "v$version" | cut -d / -f 2-)$'\npause:3.10.1'
for reference in $images; do
	image "$reference"
	[[ ! $reference =~ ^etcd:(([0-9]+\.[0-9]+)\.[0-9]+) ]] || etcd=("${BASH_REMATCH[@]}")
done
etcd_release "${etcd[1]}"
# The patch release through which an upgrade leaves this minor version of etcd.
newest=$(printf '%s\n' "$MODULES/etcd-${etcd[2]}".* | sort --version-sort | tail -n 1)
etcd_release "${newest##*/etcd-}"
echo "$images"
