#!/bin/sh
# Takes the API server of a control-plane node that has gone silent out of the `kubernetes` Service.
# Usage: evict-api-servers.sh API-SERVER-MANIFEST KUBECONFIG PEER-ADDRESS...
#
# Kubernetes does that only when the server's 15 s lease in etcd has expired. This deletes the lease, so that the other
# API servers do not list the address again, and removes it from the EndpointSlice. A server that is alive after all
# adds itself again within 10 s.
#
# A peer counts as silent only if it has answered pings before. Its kernel answers them, however busy the node is.
set -u
manifest=$1 kubeconfig=$2
shift 2

# Prints the value of a flag of this node's API server.
flag() { sed -n "s/^ *- --$1=//p" "$manifest" | tail -n 1; }

request() { curl --disable --silent --show-error --fail --noproxy '*' --max-time 1 "$@"; }

# Usage: etcd range|deleterange KEY
etcd() {
	for server in $(flag etcd-servers | tr , ' '); do
		request --cacert "$(flag etcd-cafile)" --cert "$(flag etcd-certfile)" --key "$(flag etcd-keyfile)" \
			--data "{\"key\":\"$(printf %s "$2" | base64 -w 0)\"}" "$server/v3/kv/$1" >/dev/null && return
	done
	return 1
}

# Requests the Service's EndpointSlice from this node's own API server, because the load balancer may still use the dead
# one. kubectl would take ten times the CPU time, just when the cluster needs it. Arguments: options for curl.
slice() (
	identity=$(mktemp -p "$RUNTIME_DIRECTORY") || exit
	trap 'rm -f "$identity"' EXIT
	for part in certificate key; do sed -n "s/^ *client-$part-data: //p" "$kubeconfig" | base64 -d; done >"$identity"
	request --cacert "$(flag client-ca-file)" --cert "$identity" "$@" \
		"https://$(flag advertise-address):$(flag secure-port)/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
)

# Whether 25 pings in a row go unanswered. At 50 % packet loss that happens once in 30 million tries.
is_silent() {
	ping -n -q -i 0.02 -c 25 -W 0.1 "$1" >/dev/null 2>&1
	[ $? = 1 ]
}

# Removes an address from the EndpointSlice, but only while this node is in it: two nodes that cannot reach each other
# must not leave it empty.
remove_endpoint() {
	listed=$(slice | tr -d ' \n')
	case $listed in *"[\"$(flag advertise-address)\"]"*) ;; *) return ;; esac
	number=$(echo "$listed" | grep -o '"addresses":\[[^]]*' | grep -n -F "\"$1\"") || return
	version=$(echo "$listed" | sed 's/.*"resourceVersion":\("[0-9]*"\).*/\1/')
	unchanged='{"op":"test","path":"/metadata/resourceVersion","value":'$version'}'
	remove='{"op":"remove","path":"/endpoints/'$((${number%%:*} - 1))'"}'
	slice --request PATCH --header 'Content-Type: application/json-patch+json' --data "[$unchanged,$remove]" >/dev/null
}

# The quorum read comes first. It fails on a node that is itself cut off, which must not evict its peers when it returns.
evict() {
	prefix=$(flag etcd-prefix)
	prefix=${prefix:-/registry}
	lease=${prefix%/}/masterleases/$1
	etcd range "$lease" && is_silent "$1" && etcd deleterange "$lease" || return
	echo "evicting $1"
	remove_endpoint "$1"
}

watch() {
	while :; do
		until ping -n -q -c 1 -W 1 "$1" >/dev/null 2>&1; do sleep 2; done
		ping -n -O -i 0.2 "$1" 2>&1 | grep -q -e 'no answer' -e '[Uu]nreachable'
		# An etcd election can outlast one round, and another API server can undo one with what it has just read.
		for _ in 1 2 3; do
			[ ! -f "$manifest" ] || evict "$1"
			sleep 1
			! ping -n -q -c 1 -W 0.2 "$1" >/dev/null 2>&1 || break
		done
	done
}

for peer; do watch "$peer" & done
wait
