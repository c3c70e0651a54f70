#!/bin/sh
# Moves the shell to the root cgroup, so that it survives when the user who ran regent logs out.
# No arguments: regent prepends this file to other scripts.
leave_session() {
	if [ -e /sys/fs/cgroup/cgroup.procs ]; then set -- /sys/fs/cgroup; else set -- /sys/fs/cgroup/*; fi
	for root; do echo 0 >"$root/cgroup.procs" || true; done 2>/dev/null
}
leave_session
