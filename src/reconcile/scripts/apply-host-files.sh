#!/bin/sh
# Makes a host node's generated files take effect. The server's own settings are not reloaded, which could undo a change
# that its administrator has made by hand.
# Usage: apply-host-files.sh FILE...
set -eu
routes=
for file; do
	case $file in
	/etc/sysctl.d/*.conf) sysctl --quiet --load "$file" 2>/dev/null || /usr/lib/systemd/systemd-sysctl "$file" ;;
	/etc/systemd/system/pod-routes.service) routes=pod-routes ;;
	esac
done
[ -z "$routes" ] || systemctl enable --quiet --no-reload "$routes"
systemctl daemon-reload
[ -z "$routes" ] || systemctl restart "$routes"
