#!/bin/sh
# Gives etcd's pod the CPU weight of ten cores, without reserving any. Needs kubelet's systemd cgroup driver.
# Usage: raise-etcd-weight.sh once|always
#
# kubeadm's request of 100m leaves etcd a seventh of what a busy node's pods get. It then sends its heartbeats late.
set -u

# The pod's slice is the last one in the path. Only the node's own network namespace is searched.
raise() {
	pid=$(pgrep --oldest --exact --ns $$ --nslist net etcd) &&
		slice=$(grep -om 1 'kubepods[^/]*-pod[^/]*\.slice' "/proc/$pid/cgroup") &&
		systemctl set-property --runtime "$slice" CPUWeight=1000
}

if [ "$1" = once ]; then
	raise
	exit
fi
while :; do
	until raise; do sleep 2; done
	while [ -d "/proc/$pid" ]; do sleep 2; done
done
