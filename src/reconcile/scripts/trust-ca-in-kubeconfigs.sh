#!/bin/sh
# Writes the node's current ca.crt into each of its kubeconfigs.
# No arguments. Needs the function "follow" from follow-root-kubeconfig.sh.
cd /etc/kubernetes || exit
for conf in *.conf; do
	[ -s "$conf" ] || continue
	follow certificate-authority-data "$(sed -n 's/^ *certificate-authority-data: //p' "$conf")" "$(base64 -w0 "$REGENT_PKI/ca.crt")"
	sed -i --follow-symlinks "s|^\( *certificate-authority-data: \).*|\1$(base64 -w0 "$REGENT_PKI/ca.crt")|" "$conf"
done
