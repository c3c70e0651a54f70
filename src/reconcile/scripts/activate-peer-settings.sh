#!/bin/sh
# Makes the files that a new node has copied from its peer take effect, before the node joins.
# Usage: activate-peer-settings.sh STEP...
#
# directory:PATH, file:PATH   create it empty, unless it exists
# owner:UID:GID:PATH          change the owner
# module:NAME                 load it; a module for hardware that this server lacks may fail to load
# restart:UNIT                restart it with its new drop-ins
set -eu
PATH=$PATH:/usr/sbin:/sbin
systemctl daemon-reload
for step; do
	value=${step#*:}
	case $step in
		directory:*) mkdir -p -- "$value" ;;
		file:*) [ -e "$value" ] || install -D -m 600 /dev/null "$value" ;;
		owner:*) chown -- "${value%%:/*}" "/${value#*:/}" ;;
		module:*) [ -d "/sys/module/$value" ] || modprobe --quiet -- "$value" || true ;;
		restart:*) systemctl restart "$value" || { journalctl --unit "$value" --lines 3 --output cat >&2; exit 1; } ;;
	esac
done
