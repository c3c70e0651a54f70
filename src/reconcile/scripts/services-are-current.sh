#!/bin/sh
# Fragment: defines "runs <service>...", which succeeds if all services are active and their files still have the
# checksums that were recorded when they were loaded. Unlike the state in systemd, this notices changed files, and it
# stays valid after a reboot.
runs() {
	active=0 sums=
	for state in $(systemctl is-active "$@"); do
		case $state in active | reloading) active=$((active + 1)) ;; esac
	done
	for service; do sums="$sums /var/lib/regent/$service.sums"; done
	# shellcheck disable=SC2086 # One file per service.
	[ $active -eq $# ] && sha256sum -c --status $sums 2>/dev/null
}
