#!/bin/sh
# Fragment: removes a node, and reverts what the record lists.

# Removes the node: its pods, the images that it added, kubeadm's files, etcd's data, and all that regent installed.
# Volumes, backups, and the server's own packages and containers stay. With `keep-set-aside`, so do the copies of etcd's
# data that regent has set aside.
uninstall() {
	[ -d "$NODE_DIR" ] || return 0
	systemctl stop regent-import.service 2>/dev/null || true
	lock
	[ ! -d "$NODE_DIR/node" ] || fail "this server's node is a container: run \`sh $NODE_DIR/node/node.sh sweep\`"
	systemctl stop regent-offer.service 2>/dev/null || true
	if [ "${1:-}" != keep-set-aside ]; then
		remove_regent_files "$SET_ASIDE"
		keep_files_of_set_aside_disks
	fi
	remove_installation
	remove_node_directory "${1:-}"
}

remove_installation() {
	if [ -f "$RECORD/settings" ]; then
		load_settings
		rm -f "$RECORD/installed"
		[ ! -f /run/regent-outage/outage.sh ] || sh /run/regent-outage/outage.sh revert >/dev/null
		[ ! -f /run/regent-fault/revert ] || sh /run/regent-fault/revert
		stop_services
		remove_pods
		remove_network
		stop_containerd
		remove_packages
		remove_regent_files "$REGENT_FILES"
		rm -rf /run/regent-fault /run/regent/ssh-* /run/regent/authority /run/regent/patches /run/regent/*.yaml /run/regent/*.conf \
			/run/regent/*.sh /run/regent/unit.* /run/regent/manifests.* /run/regent/backup.lock /run/regent-authorities.lock \
			/run/regent-haproxy.ended /run/regent-endpoint.yielded /var/lib/systemd/timers/stamp-regent-*
		rmdir /run/regent 2>/dev/null || true
		# A holder of the cluster's lock releases it, unless it was killed. The second word is the PID of its shell.
		[ -d "/proc/$(cut -d ' ' -f 2 /run/regent-cluster.lock 2>/dev/null)" ] || rm -f /run/regent-cluster.lock
		keep_edited_containerd_config
		revert_files
		systemctl daemon-reload
		restore_containerd
		apply_newer_sysctl_files
		systemctl reset-failed kubelet.service 'regent-*' pod-routes.service 2>/dev/null || true
	fi
	rm -rf "$RECORD"
}

# Usage: remove_regent_files PATTERNS
remove_regent_files() (
	cd /var/lib/regent 2>/dev/null || exit 0
	# shellcheck disable=SC2086 # The patterns are meant to expand.
	rm -rf --one-file-system -- $1
)

stop_services() {
	systemctl stop regent-kubeadm.service 'regent-listen-*' 'regent-ready-*' 2>/dev/null || true
	units=$({ entries file | sed -nE 's,.*/systemd/system/([^/@]*\.(service|socket|timer))$,\1,p' && entries enabled; } | sed /^containerd/d)
	for unit in $units; do systemctl disable --quiet --no-reload "$unit" 2>/dev/null || true; done
	# One unit that is not loaded would fail the command, but not keep it from stopping the others.
	# shellcheck disable=SC2086 # One word per unit.
	systemctl stop kubelet.service $units 2>/dev/null || true
}

remove_pods() {
	[ -f "$RECORD/before/images" ] || return 0
	containerd_answers || systemctl start containerd 2>/dev/null || true
	if containerd_answers; then
		# This also has the CNI plugins remove each pod's links and rules. Some need the API for that, which may be gone.
		timeout 60 crictl --runtime-endpoint "unix://$CONTAINERD_SOCKET" --timeout 30s rmp --force --all >/dev/null 2>&1 || true
		for container in $(k8s_ctr containers list --quiet | new_since containers); do
			k8s_ctr tasks delete --force "$container" >/dev/null 2>&1 || true
			k8s_ctr containers delete "$container" 2>/dev/null || true
		done
	fi
	systemctl stop 'kubepods*.slice' 2>/dev/null || true
	# cgroup v1 leaves empty groups behind.
	for group in /sys/fs/cgroup/kubepods.slice /sys/fs/cgroup/*/kubepods.slice /sys/fs/cgroup/*/system.slice/regent-*; do
		[ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || true
	done
	for network in /run/netns/cni-*; do
		[ ! -e "$network" ] || [ -n "$(ip netns pids "${network##*/}")" ] || ip netns delete "${network##*/}" || true
	done
}

remove_images() {
	if [ ! -f "$RECORD/before/images" ] || ! containerd_answers; then return 0; fi
	k8s_ctr images list --quiet | new_since images | xargs -r ctr --namespace k8s.io images remove --sync >/dev/null
	grep -qx k8s.io "$RECORD/before/namespaces" || ctr namespaces remove k8s.io >/dev/null 2>&1 || true
}

# Whether containerd has run since the installation, but cannot tell now who uses it.
is_containerd_unreadable() {
	[ -f "$RECORD/before/containers" ] || return 1
	containerd_answers || systemctl start containerd 2>/dev/null || true
	! { containerd_answers && ctr namespaces list --quiet >/dev/null 2>&1; }
}

# Stops a containerd that regent installed, unless others may have begun to use it. From any other it removes the images.
stop_containerd() {
	if ! owns_containerd; then
		remove_images
	elif is_containerd_unreadable; then
		KEPT_SCOPE=containerd
		echo "containerd does not start, and may have containers or images that are not Kubernetes';" \
			"it stays installed in /usr/local, with its data in /var/lib/containerd"
	elif [ -n "$(list_foreign containers)$(list_foreign images)" ]; then
		remove_images
		# shellcheck disable=SC2034 # record.sh reads it.
		KEPT_SCOPE=containerd
		echo "containerd stays installed in /usr/local, because it has containers or images that are not Kubernetes'"
	else
		# The directory of an earlier containerd is not emptied.
		! entries kept | grep -q '^/var/lib/containerd/io\.' || remove_images
		systemctl disable --quiet --no-reload --now containerd 2>/dev/null || true
		systemctl reset-failed containerd 2>/dev/null || true
	fi
}

# An administrator who has edited the adjusted configuration would lose those edits.
keep_edited_containerd_config() {
	config=$(containerd_config_file)
	if [ -f "$RECORD/containerd.toml" ] && [ -s "$config" ] && ! cmp -s "$config" "$RECORD/containerd.toml" &&
		! cmp -s "$config" "$RECORD/saved$config"; then
		grep -vxF -e "node replaced $config" -e "node file $config" "$RECORD/record" >"$RECORD/record.new"
		mv "$RECORD/record.new" "$RECORD/record"
		echo "$config has been edited since regent adjusted it, and stays as it is"
	fi
}

# Returns the server's own containerd to its earlier state.
restore_containerd() {
	server_has_containerd || return 0
	! is_containerd_adjusted || systemctl try-restart containerd
	[ -z "$(list_foreign containers)" ] || return 0
	! has_entry enabled containerd.service || systemctl disable --quiet containerd
	! has_entry started containerd.service || systemctl stop containerd
}

remove_packages() {
	record_interrupted_packages
	entries package >"$RECORD/packages"
	# shellcheck disable=SC2046 # Package names have no spaces.
	set -- $(os packages | grep -xFf "$RECORD/packages" || true)
	[ $# -gt 0 ] || return 0
	os unhold "$@" || true
	os remove "$@" 2>/dev/null || echo "not all of these packages could be removed; others may need them: $*"
}
