#!/bin/sh
# Prints the users of CoreDNS and of the pod sandboxes on this node, and whether CoreDNS sees a CA bundle.
users() { ps --no-headers -o uid -C "$1" | sort -u | xargs; }
bundle=/proc/$(pgrep -x coredns | head -n 1)/root/etc/ssl/certs/ca-certificates.crt
if grep -q 'BEGIN CERTIFICATE' "$bundle"; then found='CA bundle'; else found='no CA bundle'; fi
echo "coredns $(users coredns), pause $(users pause), $found"
