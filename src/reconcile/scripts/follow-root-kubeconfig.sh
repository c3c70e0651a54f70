#!/bin/sh
# Fragment: defines "follow <key> <old> <new>", which replaces a value in /root/.kube/config.
# That file may be a copy of admin.conf with other clusters added. Call this before admin.conf changes, while the old
# value is still known.
follow() {
	[ -z "$2" ] || [ ! -s /root/.kube/config ] || sed -i --follow-symlinks "s|^\( *$1: \)$2\$|\1$3|" /root/.kube/config
}
