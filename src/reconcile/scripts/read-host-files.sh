#!/bin/sh
# Prints the regular files at and below some paths, without logs. Symbolic links are followed. Changes nothing.
# Usage: read-host-files.sh MAX-BYTES MAX-FILES PATH...
#
# Each line is "file MODE UID:GID BASE64 PATH", or "large PATH" for an argument that exceeds a limit.
set +e
max_bytes=$1 max_files=$2
shift 2
list() { find -L "$1" -type f ! -name '*.log' ! -name '*.log.*' -printf "$2" 2>/dev/null; }
for path; do
	if ! list "$path" '%s\n' | awk -v bytes="$max_bytes" -v files="$max_files" '(sum += $1) > bytes || NR > files { exit 1 }'; then
		printf 'large %s\n' "$path"
		continue
	fi
	list "$path" '%m %U:%G %p\n' | while read -r mode owner file; do
		[ -f "$file" ] || continue
		# The copy's directory is open to everyone, so the copy itself must keep others out.
		case "$owner $(stat -L -c '%u %a' "${file%/*}/")" in '0:0 0 700') mode=${mode%??}00 ;; esac
		printf 'file %s %s ' "$mode" "$owner"
		base64 --wrap 0 <"$file"
		printf ' %s\n' "$file"
	done
done
exit 0
