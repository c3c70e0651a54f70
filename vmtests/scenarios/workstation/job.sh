#!/bin/sh
# Runs the CI example in a container with the options of a GitLab runner. A pod's lookup takes the place of the matrix.
#   job.sh PACKAGE-URL
set -eu
cd "$(mktemp -d)"
cat >cluster.yaml <<-end
	apiVersion: regent/v1
	name: ci
	hypervisor: {driver: lxc}
	controlPlane: {count: 1, endpoint: none, schedulable: true}
	workers: {count: 0}
	addons: {storage: true}
end
sed '/^regent up$/q' /opt/failover.sh >failover.sh
cat >>failover.sh <<-end
	regent kubectl run lookup --image regent.internal/busybox:1 --command -- sleep 1d
	regent kubectl wait --for condition=Ready pod/lookup
	regent kubectl exec lookup -- nslookup kubernetes.default.svc.cluster.local
end

docker import /opt/image.tar job
# Docker loads it at its start up to version 27.2.
rmmod br_netfilter
test ! -e /proc/sys/net/bridge
docker run --rm --privileged --volume /var/lib/regent:/var/lib/regent --volume "$PWD:/job" --workdir /job \
	--env REGENT_SOURCE=build --env "REGENT_DEB=$1" --env "REGENT_SHA256=$(curl --silent "$1" | sha256sum | cut -d ' ' -f 1)" \
	job sh failover.sh
