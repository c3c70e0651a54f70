#!/bin/sh
# Finishes "kubeadm join" on a control-plane node with stacked etcd: adds its member as a learner once no other learner
# exists, lets kubeadm start and promote it, and runs the remaining phases.
#
# Usage: add-and-promote-learner.sh KUBEADM-CONFIG EARLIER-PHASES LATER-PHASES NAME PEER-URL OWN-ETCD OTHER-ETCD
#                                   OWN-API-SERVER ENDPOINT LOCK-SECONDS REQUEST-SECONDS POLL-SECONDS
#
# The phases are those before and after etcd-join. OWN-ETCD, OTHER-ETCD, OWN-API-SERVER and ENDPOINT are HOST:PORT.
# Unless ENDPOINT is empty, kubelet uses it until the node's own API server is ready. Runs without "set -e".
config=$1 earlier_phases=$2 later_phases=$3 name=$4 peer=$5 own_etcd=$6 other_etcd=$7
own_api=$8 endpoint=$9 lock_seconds=${10} request_seconds=${11} pause=${12}

point_kubelet() {
	sed -i "s#server: .*#server: https://$2#" "/etc/kubernetes/$1" && systemctl restart kubelet
}

# Restarts the new member if it is a voter but serves no clients, and the healthy members are a majority without it.
# Also returns if the other member stops answering.
#
# A learner starts from a snapshot that often already contains its own request to publish its name. That request is
# never answered, so etcd serves no clients until it retries 7 s later (publishV3 in server/etcdserver/server.go).
# After a restart it publishes at once.
restart_if_unpublished() {
	while etcdctl member list | grep -qw "$peer.*true"; do sleep "$pause"; done
	healthy=$(etcdctl endpoint health --cluster --command-timeout="${request_seconds}s" | grep "is healthy")
	case $healthy in
		"" | *//"$own_etcd"*) ;;
		*)
			voters=$(etcdctl member list | grep -cw false) &&
				[ "$(echo "$healthy" | wc -l)" -gt $((voters / 2)) ] &&
				pkill -x --ns $$ --nslist net etcd
			;;
	esac
}

# Hold back the other static pods until etcd serves. An API server that cannot reach etcd backs off (measured: 4.7 s
# late), and meanwhile all of them take CPU time from the new member.
mv /etc/kubernetes/manifests/kube-*.yaml /run/regent

# kubelet can register the node and start kube-proxy and CoreDNS while etcd waits. Afterwards that took 6 to 11 s.
[ -z "$endpoint" ] || point_kubelet bootstrap-kubelet.conf "$endpoint"

# shellcheck disable=SC2164 # Without this directory, etcdctl fails below.
cd "$REGENT_PKI/etcd"
export ETCDCTL_ENDPOINTS="https://$other_etcd" ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=healthcheck-client.crt ETCDCTL_KEY=healthcheck-client.key
# The three cases: the member is listed already, another learner exists, or it can be added.
# shellcheck disable=SC2016 # The inner shell expands these.
etcdctl lock regent-join -- timeout "$lock_seconds" sh -c '
	until members=$(etcdctl member list) && case $members in
		*"$2"*) ;;
		*,\ true | *,\ true[!-.a-z0-9]*) false ;;
		*) etcdctl member add "$1" --learner --peer-urls="$2" ;;
	esac; do sleep 0.3; done' add-learner "$name" "$peer" || {
	echo "cannot add $name to etcd: another learner may still be waiting for promotion. Members:"
	etcdctl member list
	exit 1
}

(
	(restart_if_unpublished) >/dev/null 2>&1
	mv /run/regent/kube-*.yaml /etc/kubernetes/manifests
) &
# The etcd-join phase accepts a learner that is listed already. It starts the member and promotes it.
kubeadm join --config "$config" --skip-phases="$earlier_phases,$later_phases" || exit
wait || exit
kubeadm join --config "$config" --skip-phases="$earlier_phases,etcd-join" || exit

[ -n "$endpoint" ] || exit 0
# kubeadm expects the kubelet of a control-plane node to use the local API server.
turns=400
until curl -skf -o /dev/null --max-time 1 "https://$own_api/readyz"; do
	[ $((turns -= 1)) -gt 0 ] || { echo "the node's API server did not become ready"; exit 1; }
	sleep "$pause"
done
point_kubelet kubelet.conf "$own_api" || exit
# kubelet is healthy a second before it has its pods again, and until then `kubectl logs` and `exec` fail for them.
# Its port is configurable and the node may have no such pods, so a timeout is no error. The health checks decide later.
kubelet_has_pods() {
	curl -skf --max-time 1 --cert "$REGENT_PKI/apiserver-kubelet-client.crt" --key "$REGENT_PKI/apiserver-kubelet-client.key" \
		"https://${own_api%:*}:10250/pods" | grep -q '"kubernetes.io/config.source":"api"'
}
turns=15
until kubelet_has_pods || [ $((turns -= 1)) -eq 0 ]; do sleep "$pause"; done
