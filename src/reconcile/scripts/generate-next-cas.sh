#!/bin/sh
# Generates the next CAs and their cross certificates in $REGENT_PKI/next, unless they exist.
# Arguments: the CA that is installed last, the fingerprint of its current certificate, then every CA to generate.
# CAs have kubeadm's file names, such as "etcd/ca".
#
# Cross certificates are long-lived, because a user may finish the rotation a year later. Each CA gets a new subject:
# OpenSSL treats a certificate whose issuer equals its subject as the root.
last=$1 fingerprint=$2
shift 2

cd "$REGENT_PKI" || exit
[ ! -s "next/$last.crt" ] || exit 0
rm -rf next.new && mkdir -p next.new/etcd
cat >next.new/extensions <<END
basicConstraints=critical,CA:TRUE
keyUsage=critical,digitalSignature,keyEncipherment,keyCertSign
subjectKeyIdentifier=hash
END
now=$(date -u +%Y%m%dT%H%M%SZ)
for ca in "$@"; do
	new=next.new/$ca
	subject=/serialNumber=$fingerprint/CN=$(echo "$ca" | tr / -)-$now
	openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 >"$new.key"
	openssl pkey -in "$new.key" -pubout >next.new/public
	openssl x509 -new -subj "$subject" -key "$new.key" -extfile next.new/extensions -days 3650 >"$new.crt"
	openssl x509 -new -subj "$subject" -force_pubkey next.new/public -extfile next.new/extensions -days 3650 \
		-CA "$ca.crt" -CAkey "$ca.key" >"$new.cross"
	[ ! -s "$ca.cross" ] || cat "$ca.cross" >>"$new.cross"
done
rm -rf next next.new/public next.new/extensions
mv next.new next
