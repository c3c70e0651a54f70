#!/bin/sh
# Reads an image archive from standard input, checks its hash and imports it into containerd. Leaves only a marker file.
# Usage: import-image-archive.sh SHA256 IMAGE-NAME...
set -eu
sum=$1
shift
[ -d /var/lib/regent/images ] || mkdir -p /var/lib/regent/images
cd /var/lib/regent
trap 'rm -f archive.part' EXIT
cat >archive.part
sha256sum --check --strict --quiet - <<END
$sum  archive.part
END
# SSH is up before containerd, and an operator may have stopped containerd.
systemctl start containerd
# Since containerd 2.0 an import is five times slower without --local (89 MB: 12 s against 2.4 s). Older versions do not
# have that flag. Without --platform, it also wants the 32-bit image that an index lists.
ctr --namespace k8s.io images import --local --platform "linux/$(uname -m)" archive.part 2>/dev/null ||
	ctr --namespace k8s.io images import archive.part
# If a name were missing, regent would import the archive again in every round.
there=$(ctr --namespace k8s.io images list --quiet)
for name; do
	for image in $there; do [ "$image" != "$name" ] || continue 2; done
	echo "containerd does not have $name after the import" >&2
	exit 1
done
# No registry may have these images, so the kubelet's garbage collection must spare them.
for name; do ctr --namespace k8s.io images label "$name" io.cri-containerd.pinned=pinned >/dev/null; done
: >"images/$sum"
