#!/bin/sh
# Copies a lab directory, and replaces the target. Arguments: SOURCE TARGET.
#
# The copy starts as hard links. Two kinds of file are never written, and stay linked: the saved memory of virtual
# machines, and the files that containerd shares with the store (more than two links by then). The rest is copied.
set -eu
rm -rf "$2"
mkdir -p "$2"
if ! cp --archive --link "$1/." "$2" 2>/dev/null; then
    # Links cannot cross file systems, nor mounts of the same one.
    rm -rf "$2"
    exec cp --archive "$1/." "$2"
fi
cd "$1"
find . -type f -not -path './libvirt/var/lib/libvirt/qemu/save/*' \
    \( -links 2 -o -not -path './nodes/*/var/containerd/*' \) -print0 |
    xargs -0 --no-run-if-empty cp --archive --parents --remove-destination --target-directory "$2"
