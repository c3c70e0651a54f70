#!/bin/sh
# Copies new Kubernetes binaries next to the installed ones as NAME.new, and holds the packages that own those.
# Usage: stage-new-binaries.sh DIRECTORY-OF-NEW-BINARIES recorded|LIST-OF-HASHES
#
# With "recorded", the record of regent's installation keeps the originals. Otherwise they are kept as
# NAME.before-regent, and the list tells regent's binaries from those that the owner installs later.
# This runs before anything is stopped, because the disk may be full. Needs the function `os`.
set -eu
directory=$1 list=$2

# Whether the file $1 is the owner's. Release 0.1.0 kept no list.
is_original() {
	[ -e "$1.before-regent" ] || return 0
	[ -e "$list" ] && grep -qF "  $1" "$list" && ! grep -qxF "$(sha256sum "$1")" "$list"
}

# Whether regent has installed the package that owns the file $1. Removing that package removes the file.
came_with_regent() { sh /var/lib/regent-node/host.sh has_entry package "${1##*/}"; }

for program in kubeadm kubectl kubelet; do
	path=$(command -v $program) || continue
	if [ "$list" = recorded ]; then
		came_with_regent "$path" || sh /var/lib/regent-node/host.sh claim "$path"
	else
		if is_original "$path"; then
			cp -a "$path" "$path.new"
			sync "$path.new"
			mv -f "$path.new" "$path.before-regent"
		fi
		sum=$(sha256sum <"$directory/$program")
		{ sha256sum "$path" && echo "${sum%% *}  $path"; } >>"$list"
		sync "$list"
	fi
	# Release 0.1.0 diverted the packaged file, so that installing a later package had no effect.
	os undivert "$path" 2>/dev/null || true
	if package=$(os owner "$path"); then os hold "${package%%=*}"; fi
	rm -f "$path.new"
	cp "$directory/$program" "$path.new"
	sync "$path.new"
done
