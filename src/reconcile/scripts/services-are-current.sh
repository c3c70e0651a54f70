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

# Enables and starts a service, or reloads it if its files have changed. Usage: ensure SERVICE FILE...
ensure() {
	! runs "$1" || return 0
	systemctl enable --quiet --no-reload "$1"
	# A service that has kept exiting is refused for a while.
	systemctl reload-or-restart "$1" || { systemctl reset-failed "$1" && systemctl restart "$1"; }
	service=$1
	shift
	mkdir -p /var/lib/regent
	sha256sum "$@" >"/var/lib/regent/$service.sums"
}
