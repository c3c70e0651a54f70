#!/bin/sh
# Replaces the containerd that regent installed, and restarts it. Containers keep running.
# Usage: replace-containerd.sh DIRECTORY-OF-NEW-BINARIES PATH...
# containerd itself comes last, because its version tells regent that it is upgraded. Needs the function `os`.
set -eu
directory=$1
shift
for path; do
	cp "$directory/${path##*/}" "$path.new"
	sync "$path.new"
done
for path; do mv -f "$path.new" "$path"; done
os relabel "$@"
systemctl restart containerd
