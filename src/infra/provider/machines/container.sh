#!/bin/sh
# Observes, starts and removes a container node. The first argument names a function. Needs kept-files.sh.
#
# The release that created the node has left its own script on the server, as node.sh. That script boots the node, and knows what
# the node has changed in the server's network.
set -eu
NODE_DIR=/var/lib/regent-node
UNIT=regent-node.service

# Calls a function of that script. A disk that was set aside has a copy, and a server whose node was never created has none.
node_script() {
	for script in "$NODE_DIR"/node/node.sh "$NODE_DIR"/node.partial/node.sh "$NODE_DIR"/set-aside-*/node.sh; do
		if [ -f "$script" ]; then
			sh "$script" "$@"
			return
		fi
	done
}

# Prints the server's owner (LAB/NODE), the node's state, and an identifier of this boot.
state() {
	owner=$(grep -s . "$NODE_DIR/owner" || echo nobody)
	if [ -d "$NODE_DIR/node/upper" ]; then
		node_script state
	elif [ -d "$NODE_DIR/node" ]; then
		# Its removal was interrupted.
		echo "$owner off"
	else
		echo "$owner undefined"
	fi
}

# Also ends a fault.
start() { node_script start; }

# Prints the last output of the node's first processes.
console() { journalctl --quiet --output cat --lines 20 --unit "$UNIT"; }

# Removes the node, and keeps its files. With `keep-set-aside`, the copies of etcd's data that a restore has set aside stay too.
remove() {
	[ -d "$NODE_DIR" ] || return 0
	if [ -d "$NODE_DIR/node" ]; then
		node_script end
		# That script knows neither the tables of later releases nor the address of the node's API proxy.
		node_script drop_tables '(ip|inet) regent[-_].*'
		ip address flush dev lo to 169.254.64.43/32
		# This needs the node's files.
		node_script forget_network
		keep_files_of "$NODE_DIR/node" "${1:-}"
	fi
	[ "${1:-}" = keep-set-aside ] || keep_files_of_set_aside_disks
	node_script remove >/dev/null
	remove_node_directory "${1:-}"
}

"$@"
