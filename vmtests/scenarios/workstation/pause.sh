#!/bin/sh
# Lets `up` start one virtual machine, pauses it, prints its state and its XML, and removes the lab.
#   pause.sh HYPERVISOR-KEYS URI
set -eu
export REGENT_SOURCE=build LIBVIRT_DEFAULT_URI="$2"
cd "$(mktemp -d)"
cat >cluster.yaml <<-end
	apiVersion: regent/v1
	name: kvm
	hypervisor: {$1}
	controlPlane: {count: 1, endpoint: none}
	workers: {count: 0}
	network: {cidr: 198.18.9.0/24}
end
trap 'regent down' EXIT
timeout 60 regent up >&2 &
until virsh suspend kvm-m1 >/dev/null 2>&1; do
	kill -0 $!
	sleep 0.1
done
virsh domstate kvm-m1
virsh dumpxml kvm-m1
kill $!
wait
