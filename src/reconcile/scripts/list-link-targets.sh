#!/bin/sh
# Prints the regular files that symbolic links below the given directories point to, one per line.
# Usage: list-link-targets.sh PATH...
set +e
find -H "$@" -mindepth 1 -type l | while IFS= read -r link; do
	to=$(readlink "$link")
	case $to in /*) ;; *) to=${link%/*}/$to ;; esac
	to=$(realpath --canonicalize-missing --no-symlinks "$to")
	[ ! -f "$to" ] || printf '%s\n' "$to"
done
