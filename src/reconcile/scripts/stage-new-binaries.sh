#!/bin/sh
# Copies new Kubernetes binaries next to the installed ones as NAME.new, and keeps the originals as NAME.before-regent.
# Usage: stage-new-binaries.sh DIRECTORY-OF-NEW-BINARIES
# This runs before anything is stopped, because the disk may be full.
set -eu
for program in kubeadm kubectl kubelet; do
	path=$(command -v $program) || continue
	if [ ! -e "$path.before-regent" ]; then
		cp -a "$path" "$path.new"
		mv "$path.new" "$path.before-regent"
	fi
	if command -v dpkg-divert >/dev/null; then
		dpkg-divert --quiet --local --no-rename --divert "$path.before-regent" --add "$path"
	fi
	cp "$1/$program" "$path.new"
	sync "$path.new" "$path.before-regent"
done
