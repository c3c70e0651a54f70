#!/bin/sh
# Moves the shell to the root cgroup, so that it survives when the user who ran regent logs out. In a container it stays.
# No arguments: regent prepends this file to other scripts.
leave_session() {
	# The top of a container's own cgroup namespace must stay empty to pass controllers on. libvirt uses only those that its own cgroup has.
	if [ -e /sys/fs/cgroup/cgroup.type ]; then
		echo +cpu +cpuset +memory +pids 2>/dev/null >/sys/fs/cgroup/cgroup.subtree_control || true
		return
	fi
	if [ -e /sys/fs/cgroup/cgroup.procs ]; then set -- /sys/fs/cgroup; else set -- /sys/fs/cgroup/*; fi
	for root; do echo 0 >"$root/cgroup.procs" || true; done 2>/dev/null
}
leave_session
