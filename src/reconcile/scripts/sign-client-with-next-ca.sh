#!/bin/sh
# Signs the key in the request on standard input as a client certificate, and prints it with the cross certificate.
# Arguments: the CA's path without ".crt" or ".key", the client's subject.
#
# Everything else in the request is ignored, because it comes from a node that may be compromised.
ca=$1 subject=$2

umask 077
uses=$(mktemp)
trap 'rm -f "$uses"' EXIT
cat >"$uses" <<END
basicConstraints=critical,CA:FALSE
keyUsage=critical,digitalSignature,keyEncipherment
extendedKeyUsage=clientAuth
END
openssl x509 -req -copy_extensions none -extfile "$uses" -subj "$subject" -days 365 \
	-CA "$ca.crt" -CAkey "$ca.key" 2>/dev/null
cat "$ca.cross"
