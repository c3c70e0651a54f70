#!/bin/sh
# Writes one tar archive per path to standard output. Paths are relative to /.
# Usage: pack-host-paths.sh PATH...
#
# As in a hostPath mount, a path that is a symbolic link is followed, and links inside a directory are not.
set -eu
cd /
for path; do
	if [ -d "$path" ]; then tar -cf - -- "$path/."; else tar -chf - -- "$path"; fi
done
