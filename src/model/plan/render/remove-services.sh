#!/bin/sh
# Removes regent's API proxy and its renewal of certificates from this adopted node. Clients reconnect as in a stock cluster.
set -eu
for unit in regent-api-redirect.service regent-api-proxy.socket regent-api-proxy.service regent-step-aside.service regent-renewal.service; do
	[ ! -e "/etc/systemd/system/$unit" ] || systemctl disable --quiet --no-reload --now "$unit"
	rm -f "/etc/systemd/system/$unit" "/var/lib/regent/$unit.sums"
done
systemctl daemon-reload
systemctl reset-failed 'regent-api-*' 'regent-step-aside*' 'regent-renewal*' 2>/dev/null || true
rm -rf /etc/regent/api-proxy /etc/regent/step-aside /etc/regent/renew-in-time /etc/regent/certificates \
	/var/lib/regent/renewal-unfinished /var/lib/regent/configured
# A node that regent installed before it was adopted needs these for its load balancer and backups.
[ -e /var/lib/regent-node/host.sh ] ||
	rm -rf /opt/regent/bin /opt/regent/lib /opt/regent/libexec /opt/regent/loader /opt/regent/server-* /etc/regent/leave-unhealthy-servers.lua
rm "$0"
rmdir /opt/regent /etc/regent /var/lib/regent 2>/dev/null || true
