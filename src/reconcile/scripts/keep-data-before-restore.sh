#!/bin/sh
# Fragment: defines "keep <directory>", which moves a directory to a unique, permanent place below /var/lib/regent.
# Then clears what an interrupted restore has left.
keep() {
	mkdir -p /var/lib/regent
	kept=$(mktemp -d "/var/lib/regent/before-restore-$(date -u -Idate)-XXXXXX")
	mv "$1" "$kept"
}
# A restore that was interrupted after the exchange has left the old data here, with this marker.
if [ -e "$REGENT_ETCD_DATA/restored/member/before-restore" ]; then keep "$REGENT_ETCD_DATA/restored/member"; fi
rm -rf "${REGENT_ETCD_DATA:?}/restored"
