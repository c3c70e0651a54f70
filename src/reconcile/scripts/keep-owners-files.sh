#!/bin/sh
# Keeps the files that a reset would delete although kubeadm did not write them: static pods, kubeconfigs and
# certificates of the server's owner.
# Usage: keep-owners-files.sh save|restore KUBERNETES-DIRECTORY ARCHIVE [KUBEADM-FILE...]
set -eu
mode=$1 directory=$2 archive=$3
shift 3

# With "save", this is the archive of an interrupted reset.
[ ! -e "$archive" ] || tar --skip-old-files -xpf "$archive" -C /
if [ "$mode" = restore ]; then
	rm -f "$archive"
	exit 0
fi
umask 077
mkdir -p "${archive%/*}"
# The directory "next" belongs to a CA rotation.
owners=$(find "$directory"/manifests/ "$directory"/*.conf "$REGENT_PKI"/ ! -type d ! -path "$REGENT_PKI/next/*" 2>/dev/null |
	grep -vxF "$(printf '%s\n' "$@")" | sed 's|^/||')
[ -n "$owners" ] || exit 0
printf '%s\n' "$owners" | tar -cf "$archive.part" -C / --verbatim-files-from -T -
sync "$archive.part"
mv "$archive.part" "$archive"
