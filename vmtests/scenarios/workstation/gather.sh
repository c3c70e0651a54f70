#!/bin/sh
# Gathers what the workstation gets. Its store is filled here, because that would take an hour under emulation.
#   gather.sh CHECKOUT RACK KUBECTL CI-IMAGE
set -eu
umask 022
checkout=$1 rack=$2 kubectl=$3 image=$4
files=$rack/files

install -D "$kubectl" "$files/usr/local/bin/kubectl"
install -D -m 644 "$checkout/examples/ci/failover.sh" "$files/opt/failover.sh"
tar --create --file "$files/opt/image.tar" --directory "$image" --exclude './usr/*/go-*' --exclude './usr/share/locale' .

"$checkout/.packaging/package" "$(command -v regent)" packages
mv packages/*.deb "$rack/www/regent.deb"

regent init --force
sed -i 's/driver: lxc/driver: qemu/' cluster.yaml
regent store export machines.bundle
regent init --force
regent store export containers.bundle
for bundle in ./*.bundle; do
	regent --store "$files/var/lib/regent/store" store import "$bundle"
	rm "$bundle"
done
