#!/bin/sh
# Signs the key and names of the kubelet serving certificate on standard input with the next CA, and prints the result with
# the cross certificate.
# Arguments: the current CA's certificate, the next CA's path without ".crt" or ".key", the node's name.
#
# The input comes from a node that may be compromised. Nothing is printed unless the current CA has issued it to that node.
current=$1 ca=$2 node=$3

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cat >"$work/old"
show() { openssl x509 -in "$work/old" -noout -nameopt RFC2253 "$@"; }
openssl verify -CAfile "$current" -untrusted "$work/old" -purpose sslserver "$work/old" >/dev/null 2>&1 || exit 0
[ "$(show -subject)" = "subject=CN=system:node:$node,O=system:nodes" ] || exit 0

show -pubkey >"$work/key"
cat >"$work/uses" <<END
basicConstraints=critical,CA:FALSE
keyUsage=critical,digitalSignature,keyEncipherment
extendedKeyUsage=serverAuth
subjectAltName=$(show -ext subjectAltName | sed '1d; s/IP Address:/IP:/g')
END
openssl x509 -new -force_pubkey "$work/key" -extfile "$work/uses" -subj "/O=system:nodes/CN=system:node:$node" -days 365 \
	-CA "$ca.crt" -CAkey "$ca.key"
cat "$ca.cross"
