#!/bin/sh
# Reads absolute paths, one per line, and prints those that are or contain a regular file.
# Sockets and empty directories are no data. A path that cannot be searched counts as having files.
# Arguments: mount points whose files do not count.
set -eu

for mount; do
	shift
	[ ! -e "$mount" ] || set -- "$@" -samefile "$mount" -prune -o
done

while IFS= read -r path; do
	[ -e "$path" ] || continue
	if ! found=$(find -H "$path" "$@" -type f -print -quit) || [ -n "$found" ]; then
		printf '%s\n' "$path"
	fi
done
