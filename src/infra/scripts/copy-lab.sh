#!/bin/sh
# Copies a lab directory, and replaces the target. Arguments: SOURCE TARGET.
#
# The copy starts as hard links. Two kinds of file are never written, and stay linked: the saved memory of virtual
# machines, and the files that containerd shares with the store (more than two links by then). The rest is copied.
set -eu
rm -rf "$2"
mkdir -p "$2"
cp --archive --link "$1/." "$2"
cd "$1"
find . -type f -not -path './libvirt/var/lib/libvirt/qemu/save/*' \
    \( -links 2 -o -not -path './nodes/*/var/containerd/*' \) -print0 |
    xargs -0 --no-run-if-empty cp --archive --parents --remove-destination --target-directory "$2"
