#!/bin/sh
# A stand-in for a rootless Docker. Its only image is docker.tar next to this script, and belongs to that file's owner.
archive=${0%/*}/docker.tar
if [ "$(stat -c %u "$archive")" = "$(id -u)" ]; then
	case $* in
	"image inspect -- mine:latest") exec echo '[{}]' ;;
	"save -- mine:latest") exec cat "$archive" ;;
	esac
fi
for image; do :; done
echo "Error response from daemon: No such image: $image" >&2
exit 1
