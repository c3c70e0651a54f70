#!/bin/sh
# Replaces a node's CAs with those in $REGENT_PKI/next. No arguments.
# Each key is installed before its certificate, because a matching certificate marks the CA as done.
cd "$REGENT_PKI" || exit
for ca in etcd/ca front-proxy-ca ca; do
	if [ ! -s "next/$ca.crt" ] || cmp -s "next/$ca.crt" "$ca.crt"; then continue; fi
	[ "$ca" != ca ] || [ ! -s next/ca.cross ] || cp next/ca.cross ca.cross
	for kind in key crt; do
		[ -s "next/$ca.$kind" ] || continue
		cp "next/$ca.$kind" "$ca.next"
		[ "$kind" = key ] || chmod 644 "$ca.next"
		mv -f "$ca.next" "$ca.$kind"
	done
done
