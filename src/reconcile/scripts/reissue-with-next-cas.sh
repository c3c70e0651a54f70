#!/bin/sh
# Reissues a node's certificates, and those in its kubeconfigs, with the next CAs whose keys the node has.
# Arguments: the directory of the next CAs. Needs the function "follow" from follow-root-kubeconfig.sh.
#
# Each file is replaced atomically and keeps its key. API servers and etcd reload certificates without a restart.
next=$1

# sign <ca>: signs the request on standard input for the same names and usages, and appends the cross certificate.
sign() {
	openssl x509 -req -copy_extensions copyall -days 365 -CA "$next/$1.crt" -CAkey "$next/$1.key" 2>/dev/null
	cat "$next/$1.cross"
}

# request <certificate> <key>: prints a request for another certificate with the same key.
request() { openssl x509 -x509toreq -copy_extensions copyall -in "$1" -signkey "$2" 2>/dev/null; }

# embedded key|certificate: prints the client's key or certificate from the kubeconfig $conf.
embedded() { sed -n "s/^ *client-$1-data: //p" "$conf" | base64 -d; }

cd "$REGENT_PKI" || exit
new=$next/new
while read -r crt ca; do
	if [ ! -s "$crt.crt" ] || [ ! -s "$next/$ca.key" ]; then continue; fi
	request "$crt.crt" "$crt.key" | sign "$ca" >"$new"
	chmod 644 "$new" && mv -f "$new" "$crt.crt"
done <<END
apiserver ca
apiserver-kubelet-client ca
front-proxy-client front-proxy-ca
apiserver-etcd-client etcd/ca
etcd/server etcd/ca
etcd/peer etcd/ca
etcd/healthcheck-client etcd/ca
END
for conf in /etc/kubernetes/*.conf; do
	# shellcheck disable=SC2015 # A kubeconfig is skipped if any of the three fails.
	[ -s "$conf" ] && embedded key >"$new.key" && [ -s "$new.key" ] || continue
	embedded certificate >"$new.crt"
	request "$new.crt" "$new.key" | sign ca >"$new"
	follow client-certificate-data "$(sed -n 's/^ *client-certificate-data: //p' "$conf")" "$(base64 -w0 "$new")"
	sed "s|^\( *client-certificate-data: \).*|\1$(base64 -w0 "$new")|" "$conf" >"$new.conf"
	mv -f "$new.conf" "$(readlink -f "$conf")"
done
rm -f "$new"*
