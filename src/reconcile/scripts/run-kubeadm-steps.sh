#!/bin/sh
# The body of the regent-kubeadm unit: runs the caller's function "steps" with its output in the log, and then deletes
# kubeadm's configuration, which contains secrets. Exits with the status of "steps". Runs without "set -e".
#
# Usage: run-kubeadm-steps.sh KUBEADM-CONFIG sync|nosync OWN-API-SERVER POLL-SECONDS
# OWN-API-SERVER is HOST:PORT, or empty if kubelet does not have to start one.
config=$1 flush=$2 own_api=$3 pause=$4

# Restart kubelet once the local API server is ready. kubelet uses only that server and has to start it first. By then
# its requests for a certificate, for registration and for its CSINode have failed and back off (measured: 9 s, 6 s and
# 14 s, in sequence). A restarted kubelet completes all three in 2 s. This job ends with the unit.
if [ -n "$own_api" ]; then
	(
		until [ -e /etc/kubernetes/manifests/kube-apiserver.yaml ] &&
			curl -skf -o /dev/null --max-time 1 "https://$own_api/readyz"; do
			sleep "$pause"
		done
		systemctl restart kubelet
	) >/dev/null 2>&1 &
fi

# A host node's record gets the CA of the cluster that these steps create or join. Without a kubeconfig, `regent down`
# tells by it whether the node is still its own.
host=/var/lib/regent-node/host.sh
records_ca=false
if [ -f $host ] && ! sh $host is_joined; then records_ca=true; fi

status=0
steps >/var/log/regent/kubeadm.log 2>&1 || status=$?
! $records_ca || sh $host record_cluster_ca 2>/dev/null || true
# A kubelet that was stopped for these steps starts even if they have failed, or regent has died.
[ ! -e /run/regent-stopped-kubelet ] || systemctl start kubelet
rm -f "$config" /run/regent-stopped-kubelet
[ "$flush" != sync ] || sync
exit $status
