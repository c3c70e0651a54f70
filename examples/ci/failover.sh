#!/bin/sh
# Creates the cluster of ./cluster.yaml, and injects the faults of ./matrix.yaml under load. Exits with 1 if the cluster does
# worse than the matrix expects. Run it as root.
#   failover.sh [SHARD]    such as 1/2; the default is the whole matrix
set -eu
if ! command -v regent >/dev/null; then
	: "${REGENT_DEB:?set it to the URL of the Debian package}" "${REGENT_SHA256:?set it to the checksum of that package}"
	export DEBIAN_FRONTEND=noninteractive
	package=$(mktemp --suffix .deb)
	apt-get -qq update
	apt-get -qq install --no-install-recommends ca-certificates curl
	curl --fail --silent --show-error --location --output "$package" "$REGENT_DEB"
	echo "$REGENT_SHA256  $package" | sha256sum --check
	# Go builds what no cache has.
	apt-get -qq install --no-install-recommends "$package" golang-go
fi

# In a cgroup namespace of its own, as on GitLab's runners, the top cgroup has controllers for nodes only while it has no processes.
if [ -e /sys/fs/cgroup/cgroup.type ]; then
	mkdir -p /sys/fs/cgroup/init
	# A process may have ended meanwhile.
	xargs -n 1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs 2>/dev/null || true
fi

# Fails at once if the cache lacks something, which `regent up` would build instead.
if grep -q '^caches:' cluster.yaml; then regent store pull; fi

trap 'regent down' EXIT
regent up
status=0
regent verify --matrix matrix.yaml --shard "${1:-1/1}" --retry-void 2 || status=$?
cat evidence/*-matrix/matrix.md >>"${GITHUB_STEP_SUMMARY:-summary.md}"
exit "$status"
