#!/bin/sh
# Fragment: what outlasts the removal of a node, whether it is a host node or a container. The caller sets NODE_DIR.

# What regent's commands leave in /var/lib/regent. Backups, volumes, and the state of a regent that runs on this server
# are there too, and stay.
REGENT_FILES='configured *.sums images lent pki archive.part data.* .backup.* restore.db renewing renewal-unfinished cluster-record* signing-since etcd-patch*
	etcd-before-upgrade manifests-before-upgrade upgraded-binaries settings settings-before kept-during-reset.tar'

# Earlier copies of etcd's data. They stay until the whole cluster is removed.
SET_ASIDE='before-restore-* etcd-without-log-*'

# Deletes what matches the pattern $2 below the directory $1. A container's symbolic link could lead to the server's own files, so none
# is followed.
delete_below() { find "$1" -maxdepth 4 -path "$1/$2" -prune -exec rm -rf --one-file-system {} +; }

# Moves everything that a container node has written, except for the cluster's keys and etcd's data, to a new directory, and prints where.
# Its volumes and backups may be anywhere among these files. Usage: keep_files_of DISK keep-set-aside|''
keep_files_of() (
	[ -d "$1/upper" ] || exit 0
	set -f
	for path in etc/kubernetes/pki 'etc/kubernetes/*.conf' etc/kubernetes/tmp etc/ssh root/.kube root/.ssh; do
		delete_below "$1/upper" "$path"
	done
	for name in $REGENT_FILES $([ "$2" = keep-set-aside ] || echo "$SET_ASIDE"); do delete_below "$1/upper" "var/lib/regent/$name"; done
	kept=$(mktemp -d "${NODE_DIR%/*}/regent-kept-XXXXXX")
	mv "$1/upper" "$kept/root"
	sync -f "$kept"
	echo "the container's files, with its volumes and backups, stay on the server in $kept/root; when you no longer need them, run \`rm -r $kept\` there"
)

keep_files_of_set_aside_disks() {
	for disk in "$NODE_DIR"/set-aside-*; do keep_files_of "$disk" ''; done
}

# With `keep-set-aside`, the disks of container nodes that a restore has set aside stay, and so does the name of their owner.
remove_node_directory() {
	[ -d "$NODE_DIR" ] || return 0
	if [ "$1" = keep-set-aside ] && [ -n "$(find "$NODE_DIR" -maxdepth 1 -name 'set-aside-*')" ]; then
		find "$NODE_DIR" -mindepth 1 -maxdepth 1 ! -name owner ! -name 'set-aside-*' -exec rm -rf {} +
	else
		rm -rf "$NODE_DIR"
	fi
}
