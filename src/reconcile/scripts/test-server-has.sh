#!/bin/sh
# Prints each argument that is true of this server. Changes nothing.
# Usage: test-server-has.sh KIND:VALUE...
#
# program:NAME    root can run it
# module:NAME     the kernel has it, or can load it
# path:PATH       it exists
# same:SUM:PATH   the file has this SHA-256
# host:NAME       the name resolves
# ca:TEXT         the system's CA bundle contains this piece of a certificate's Base64 text
set +e
PATH=$PATH:/usr/sbin:/sbin
for question; do
	value=${question#*:}
	case $question in
		program:*) command -v "$value" ;;
		module:*) [ -d "/sys/module/$value" ] || grep -qw -- "$value" /proc/filesystems || modprobe --dry-run --quiet -- "$value" ;;
		path:*) [ -e "$value" ] ;;
		same:*) [ "$(sha256sum <"${value#*:}")" = "${value%%:*}  -" ] ;;
		host:*) timeout 3 getent hosts -- "$value" ;;
		ca:*) cat /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt | tr -d '\r\n' | grep -qF -- "$value" ;;
		*) false ;;
	esac >/dev/null 2>&1 && printf '%s\n' "$question"
done
exit 0
