#!/bin/sh
# Renews this control-plane node's certificates when two thirds of their lifetime have passed.
# Usage: renew-in-time.sh PATH-OF-CERTIFICATES.SH OWN-API-SERVER OTHER-API-SERVER...
#
# etcd and the API server load new certificates by themselves. The scheduler and the controller manager restart.
set -u
renewer=$1 own=$2
shift 2
peers=$*
pki=$REGENT_PKI kubernetes=/etc/kubernetes
# It exists from the start of a renewal until the components use the new certificates.
unfinished=/var/lib/regent/renewal-unfinished
inspected=$RUNTIME_DIRECTORY/inspected
# The ConfigMap that exists while a node has its turn.
turn=regent-renewal

api() { kubectl --kubeconfig $kubernetes/admin.conf --server "https://$own" --cache-dir "$RUNTIME_DIRECTORY" --request-timeout 10s --namespace kube-system "$@"; }

seconds() { [ -n "$1" ] && date -d "$1" +%s; }

# Prints when the certificate on standard input expires.
expiry() { seconds "$(openssl x509 -noout -enddate -dateopt iso_8601 2>/dev/null | cut -d = -f 2)"; }

# Prints the files whose CA has its key on this node. kubeadm renews no others.
renewable() {
	[ ! -s "$pki/ca.key" ] || printf '%s\n' "$pki/apiserver.crt" "$pki/apiserver-kubelet-client.crt" \
		$kubernetes/admin.conf $kubernetes/controller-manager.conf $kubernetes/scheduler.conf
	[ ! -s "$pki/front-proxy-ca.key" ] || echo "$pki/front-proxy-client.crt"
	[ ! -s "$pki/etcd/ca.key" ] || printf '%s\n' "$pki/apiserver-etcd-client.crt" "$pki/etcd/server.crt" "$pki/etcd/peer.crt"
}

certificate_in() {
	case $1 in
	*.conf) sed -n '/^ *client-certificate-data: /{s///p;q;}' "$1" | base64 -d ;;
	*) cat "$1" ;;
	esac
}

# Prints, for the certificate that is due first: when it is due, when it is urgent, and when it expires. The lifetime counts
# from the file's date, because kubeadm may give a certificate its CA's start.
first_deadlines() {
	renewable | while read -r file; do
		[ -s "$file" ] || continue
		end=$(certificate_in "$file" | expiry) || continue
		lifetime=$((end - $(stat -L -c %Y "$file")))
		echo "$((end - lifetime / 3)) $((end - lifetime / 50)) $end"
	done | sort -n | head -n 1
}

# An API server talks to itself with a certificate that it makes at its start, for one year or, since 1.33, for three.
must_restart_api_server() {
	name=apiserver-loopback-client
	served=$(timeout 5 openssl s_client -connect "$own" -servername $name </dev/null 2>/dev/null)
	case $served in *"$name"*) ;; *) return 1 ;; esac
	loopback_end=$(echo "$served" | expiry) && [ $((loopback_end - now)) -lt $((60 * 86400)) ]
}

# Prints an API server's HTTP status, and its time.
ask() { curl --disable --silent --noproxy '*' --max-time 5 --insecure --output /dev/null --write-out '%{http_code} %header{date}\n' "https://$1/readyz"; }

is_ready() { api --server "https://$1" get --raw /readyz >/dev/null 2>&1; }

# Prints why this node must wait, if it must. Usage: obstacle due|urgent
obstacle() {
	if systemctl is-active --quiet regent-kubeadm || [ -e /run/regent-fault/revert ] ||
		[ -n "$(find /run/regent-cluster.lock -mmin -1 2>/dev/null)" ]; then
		echo "regent is working on the cluster" && return
	fi
	is_ready "$own" || { echo "this node's API server is not ready" && return; }
	for peer in $peers; do
		# A certificate from a clock that is ahead would not be valid yet. kubeadm allows for five minutes.
		if theirs=$(seconds "$(ask "$peer" | cut -s -d ' ' -f 2-)"); then
			skew=$(($(date +%s) - theirs))
			[ "${skew#-}" -lt 120 ] || { echo "the clock of $peer differs from this node's" && return; }
		fi
		[ "$1" = urgent ] || is_ready "$peer" || { echo "the API server $peer is not ready" && return; }
	done
}

# A turn that is older than ten minutes is a dead node's, and is free at the next try.
take_turn() {
	api create configmap $turn --from-literal "node=$own" >/dev/null 2>&1 && return
	taken=$(api get configmap $turn --output 'jsonpath={.data.node} {.metadata.creationTimestamp}' 2>/dev/null) || return
	[ "${taken% *}" != "$own" ] || return 0
	since=$(seconds "${taken#* }") && [ $((now - since)) -gt 600 ] && end_turn
	false
}

end_turn() { api delete configmap $turn --ignore-not-found --wait=false >/dev/null; }

# The kernel keeps 15 characters of a process's name.
process_of() { pgrep -x --ns $$ --nslist net "$(printf %.15s "$1")"; }

# Stops a static pod's process, and waits until kubelet has started another. Usage: restart COMPONENT
restart() {
	old=$(process_of "$1") || return 0
	# shellcheck disable=SC2086 # One word per process.
	kill $old
	waited=0
	while new=$(process_of "$1"); [ -z "$new" ] || [ "$new" = "$old" ]; do
		[ $((waited += 1)) -le 360 ] || { echo "$1 has not started again" && return 1; }
		# Watches keep an API server running for a minute.
		# shellcheck disable=SC2086
		[ $waited != 5 ] || kill -KILL $old 2>/dev/null
		sleep 1
	done
}

renew() {
	mkdir -p "${unfinished%/*}" && : >$unfinished
	output=$(sh "$renewer" renew '' all 2>&1) || { echo "$output" | tail -n 5 && return 1; }
	restart kube-scheduler && restart kube-controller-manager && rm $unfinished && echo "renewed the certificates"
}

restart_api_server() {
	restart kube-apiserver || return
	waited=0
	until is_ready "$own" || [ $((waited += 1)) -gt 120 ]; do sleep 1; done
	echo "restarted the API server for a new loopback certificate"
}

# Does the WORK if nothing is in the way. Usage: in_turn WORK due|urgent
in_turn() {
	why=$(obstacle "$2")
	[ -n "$why" ] || take_turn || why="another node has its turn"
	[ -z "$why" ] || [ "$why" = "$last_reason" ] || echo "waiting: $why"
	last_reason=$why
	[ -z "$why" ] || return 0
	"$1"
	end_turn
}

# Does what is due, and sets the time of the next inspection.
inspect() {
	next=$((now + 3600))
	# shellcheck disable=SC2046 # Three numbers, or none.
	set -- $(first_deadlines)
	if [ $# != 0 ] && { [ "$now" -ge "$1" ] || [ -e $unfinished ]; }; then
		[ "$now" -lt "$3" ] || { echo "the certificates have expired, or the clock is wrong; run \`regent up\`" && return; }
		[ "$now" -lt "$2" ] && urgency=due || urgency=urgent
		in_turn renew "$urgency"
		retry=$((now + ($3 - now) / 100))
		next=$((retry < next ? retry : next))
	else
		[ $# = 0 ] || next=$(($1 < next ? $1 : next))
		! must_restart_api_server || in_turn restart_api_server due
	fi
}

next=0 last_reason=
while sleep 15; do
	now=$(date +%s)
	# A clock that was set back must not delay the inspection.
	# shellcheck disable=SC3013 # dash has -nt.
	if [ "$now" -ge "$next" ] || [ $((next - now)) -gt 3600 ] || [ "$pki/apiserver.crt" -nt "$inspected" ]; then
		: >"$inspected"
		inspect
	fi
done
