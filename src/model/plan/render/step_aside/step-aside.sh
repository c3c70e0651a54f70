#!/bin/sh
# Makes a control-plane node that is half alive step aside: it refuses the probes of regent's haproxies, and hands over
# etcd's leadership. Each haproxy leaves the node only if another one works, so this never takes out the last.
# A load balancer that loses packets leaves the virtual IP to another one.
# Usage: step-aside.sh OWN-ADDRESS API-PORT PROBE-PORTS PKI-DIRECTORY YIELD-FILE ROLE "OTHER-MASTER..." "OTHER-BALANCER..." SLOWDOWN
# ROLE is "stacked" for a master with etcd, "external" for one without, or "balancer".
#
# Each sensor is one curl that keeps its connection and prints a line per request, so a healthy node starts few processes.
# Those for packet loss and stalls cost the most, and run only after a sign of either.
# Times are in hundredths of a second.
set -u
own=$1 port=$2 probes=$3 pki=$4 yield_file=$5 role=$6 peers=$7 balancers=$8 slowdown=$9

# The source ports of the peers' pings. They are privileged, so that no other client gets one.
pings=600-631
table='ip regent-step-aside'
readings=$RUNTIME_DIRECTORY/readings

# How long a sensor runs, in seconds. 0 means for ever.
lifetime=0

request() { timeout $lifetime curl --disable --silent --noproxy '*' "$@"; }

# This uses HTTP/2, so a timeout costs no new handshake.
etcd_request() {
	request --cacert "$pki/etcd/ca.crt" --cert "$pki/apiserver-etcd-client.crt" --key "$pki/apiserver-etcd-client.key" "$@"
}

# Prints NAME, curl's exit code, the HTTP status and the seconds of each request.
# Usage: sensor request|etcd_request NAME REQUESTS-PER-SECOND URL CURL-OPTION...
sensor() {
	client=$1 name=$2 rate=$3 url=$4
	shift 4
	# curl does not buffer its standard error.
	{ "$client" --rate "$rate/s" --write-out "%{stderr}$name %{exitcode} %{http_code} %{time_total}\n" "$@" "$url#[1-99999999999]" >/dev/null; } 2>&1
}

# Prints a line when a peer has twice missed a ping and answered the next, within twelve answers. A ping is a SYN, which the
# peer's kernel resets however busy it is. Neither a dead peer nor one interruption gives a line. Usage: losses PEER
losses() {
	before='' answers=12
	sensor request ping 20 "http://$1:$port/" --connect-timeout 0.1 --max-time 1 --local-port $pings |
		while read -r _ code _ seconds; do
			# A timeout that comes late means that curl had no CPU.
			case "$code $seconds" in "28 0.09"* | "28 0.10"* | "7 "*) ;; *) code=0 ;; esac
			if [ "$before $code" = "28 7" ]; then
				[ $answers -ge 12 ] || echo "loss $1"
				answers=0
			fi
			before=$code answers=$((answers + (code == 7)))
		done
}

start_sensors() {
	if [ "$role" = balancer ]; then
		sensor request tick 2 file:///dev/null
		return
	fi
	[ "$role" != stacked ] || sensor etcd_request quorum 5 "https://$own:2379/health?exclude=NOSPACE" --max-time 0.4 &
	# One that shuts down ends its connections itself. It closes an anonymous client's HTTP/2 connection after each request.
	sensor request ready 1 "https://$own:$port/readyz?exclude=shutdown" --max-time 3 --http1.1 --cacert "$pki/ca.crt" &
	wait
}

# Runs the sensors for packet loss and stalls for 3 s, unless they run already.
watch_closely() {
	[ "$now" -ge "$watch_until" ] || return 0
	watch_until=$((now + 300)) pulse_at=$now pulse_idle=$idle
	(
		lifetime=3
		[ "$role" != stacked ] || sensor etcd_request pulse 10 "https://$own:2379/version" &
		for peer in $peers; do losses "$peer" & done
		wait
	) >"$readings" &
}

# Sets the number of TCP segments that this node has sent again.
read_resent() {
	while read -r protocol _ _ _ _ _ _ _ _ _ _ _ resent _; do
		case $protocol$resent in Tcp:[0-9]*) break ;; esac
	done </proc/net/snmp
}

# Watches closely if etcd was slow, or if the node has resent two segments within a second. A healthy node resends a single
# one now and then. A busy one does both all the time, and has no CPU for the watch. Usage: look_for_signs slow|quick
look_for_signs() {
	[ "$busy" = 0 ] || return 0
	[ "$1" = quick ] || watch_closely
	before=$resent
	read_resent
	if [ "$resent" -gt "$before" ]; then
		if [ $((resent - before)) -gt 1 ] || [ $((now - resent_at)) -le 100 ]; then watch_closely; fi
		resent_at=$now
	fi
}

# Notes whether the node has no idle CPU. Everything is late then, and moving clients would add to the load. A burst is no
# overload, but a moment with an idle CPU ends one.
measure_load() {
	[ $((now - measured_at)) -ge $((busy ? 50 : 200)) ] || return 0
	busy=$((4 * (idle - measured_idle) < now - measured_at)) measured_at=$now measured_idle=$idle
}

# Calls this node's member. Usage: call_etcd METHOD JSON
call_etcd() { etcd_request --fail --max-time 1 --data "$2" "https://$own:2379/v3/$1"; }

# Prints the ID of this node's member and its leader's, unless it is a learner.
member() {
	call_etcd maintenance/status '{}' |
		sed -n '/"isLearner":true/d; s/.*"member_id":"\([0-9]*\)".*"leader":"\([0-9]*\)".*/\1 \2/p'
}

# Prints the ID of a peer's member, unless it is a learner. Asking the peer would take seconds if packets are lost.
# Usage: voter ADDRESS
voter() {
	call_etcd cluster/member/list '{}' | tr '{' '\n' |
		sed -n '/"isLearner":true/d; s|^"ID":"\([0-9]*\)".*"https://'"$1"':2379".*|\1|p'
}

# Asks a node as a haproxy would. Exits with 7 if it refuses, and with 28 if it is silent. Usage: probe ADDRESS SECONDS
probe() { request --connect-timeout 0.1 --max-time "$2" --local-port "$probes" "http://$1:$port/" >/dev/null; }

# Whether a node answers, and has not stepped aside itself. TCP would wait a second before it sends a lost SYN again.
# Usage: serves ADDRESS TRIES SECONDS
serves() {
	for _ in $(seq "$2"); do
		probe "$1" "$3"
		case $? in 7) return 1 ;; 28) ;; *) return 0 ;; esac
	done
	false
}

# Prints a reading: whether another load balancer could take the virtual IP. A wrong "no" would take it back, so TCP gets time to resend.
find_relief() {
	for balancer in $balancers; do
		! serves "$balancer" 10 1 || { echo relief yes && return; }
	done
	echo relief no
}

# If this node leads etcd, hands over to the first of its successors that serves.
hand_over() {
	ids=$(member)
	[ -n "$ids" ] && [ "${ids% *}" = "${ids#* }" ] || return
	for peer in $successors; do
		id=$(voter "$peer")
		if [ -n "$id" ] && serves "$peer" 4 0.2; then
			call_etcd maintenance/transfer-leadership "{\"targetID\":\"$id\"}" >/dev/null &&
				echo "handed etcd's leadership over to $peer"
			return
		fi
	done
}

# Prints a reading if this node's member follows, and another master has stepped aside too. Then the leader has failed, and
# its clients need not wait for the election before they move. The pause lets the leader notice.
# A silent leader is no excuse. Haproxies leave it anyway, and the first follower to return would leave the other without one.
find_excuse() {
	sleep 0.2
	ids=$(member)
	[ -n "$ids" ] && [ "${ids% *}" != "${ids#* }" ] || return
	found=''
	for peer in $peers; do
		probe "$peer" 0.2
		case $? in 7) found=excuse ;; 28) return ;; esac
	done
	[ -z "$found" ] || echo "$found"
}

# Usage: refuse_probes yes|no
refuse_probes() {
	rule="ip daddr $own tcp dport $port tcp sport $probes reject with tcp reset comment \"this node has stepped aside\""
	[ "$1" = yes ] || rule=
	nft -f - <<-END
		table $table
		flush table $table
		table $table {
			chain input {
				type filter hook input priority filter + 10
				ip daddr $own tcp dport $port tcp sport $pings reject with tcp reset comment "answers the other nodes' test for packet loss"
				$rule
			}
		}
	END
}

# Sets the time, and the idle time of all CPUs. The 1 keeps a leading zero from meaning octal.
# A slowed machine counts its idle time in ticks, which come in real time.
read_clock() {
	read -r now idle </proc/uptime
	now=$((${now%.*} * 100 + 1${now#*.} - 100)) idle=$(((${idle%.*} * 100 + 1${idle#*.} - 100) / slowdown))
}

# Keeps the node aside, and from leading etcd, until the REASON has been gone for 10 s. Usage: suspect REASON
suspect() { suspicion=$1 suspect_until=$((now + 1000)); }

lossy_reason='it loses packets'

# The loss is this node's if it has shown within a second on the way to most peers, and to at least two.
# Usage: count_loss PEER
count_loss() {
	kept=$1:$now lossy=1
	for entry in $lossy_peers; do
		if [ "${entry%:*}" != "$1" ] && [ $((now - ${entry#*:})) -le 100 ]; then kept="$kept $entry" lossy=$((lossy + 1)); fi
	done
	lossy_peers=$kept
	if [ $lossy -ge 2 ] && [ $((2 * lossy)) -gt "$peer_count" ]; then suspect "$lossy_reason"; fi
}

# etcd, or the whole node, stalls if its pulse is late for more than a third of the time. One long stall is not enough.
# Without an idle CPU the node is only busy, and its load would follow its clients.
count_stall() {
	gap=$((now - pulse_at)) pulse_at=$now spare=$((idle - pulse_idle)) pulse_idle=$idle
	late=$((gap < 20 || 4 * spare < gap ? 0 : gap > 100 ? 90 : gap - 10))
	stalled=$((stalled + 3 * late - gap))
	stalled=$((stalled < 0 ? 0 : stalled > 400 ? 400 : stalled))
	[ "$stalled" -lt 300 ] || suspect "its etcd stalls again and again"
}

# Looks for an excuse once in each outage, unless there is no CPU for that.
miss_quorum() {
	[ $((now - quorum_at)) -ge $((busy ? 150 : 50)) ] && [ "$now" -ge "$excused_until" ] || return 0
	if [ -z "$cut_off" ] && [ "$excused_until" = 0 ] && [ "$busy" = 0 ]; then find_excuse >"$readings" & fi
	cut_off="it gets no answer from etcd"
}

judge() {
	read_clock
	read_resent
	quorum_at=$now ready_at=$now measured_at=$now measured_idle=$idle busy=0 resent_at=-999
	stalled=0 suspect_until=0 watch_until=0 hand_over_at=0 check_at=0 excused_until=0
	cut_off='' unready='' reason='' lossy_peers='' relief=no yielded=0 successors="$peers "
	while read -r name code status seconds; do
		read_clock
		measure_load
		case "$name $code $seconds" in
		"quorum 0 0.0"* | ready* | tick*) look_for_signs quick ;;
		"quorum 0 "* | "quorum 28 "*) look_for_signs slow ;;
		esac
		case "$name $code $status" in
		"quorum 0 200") quorum_at=$now cut_off='' excused_until=0 ;;
		quorum*) miss_quorum ;;
		excuse*) [ -z "$cut_off" ] || cut_off='' excused_until=$((now + 150)) ;;
		# With exit code 7 no API server listens, which every haproxy sees by itself. 401 refuses anonymous clients.
		"ready 0 200" | "ready 0 401" | "ready 7 "*) ready_at=$now unready= ;;
		ready*) [ $((now - ready_at)) -lt $((busy ? 1000 : 300)) ] || unready="its API server is not ready" ;;
		"pulse 0 "*) count_stall ;;
		loss*) count_loss "$code" ;;
		relief*) relief=$code ;;
		esac
		[ "$now" -lt "$suspect_until" ] || suspicion='' relief=no
		[ "$suspicion $relief" = "$lossy_reason yes" ] && yields=1 || yields=0
		if [ "$yields" != "$yielded" ]; then
			yielded=$yields
			echo "$yields" >"$yield_file"
			[ "$yields" = 0 ] || echo "this node leaves the virtual IP to another load balancer"
		fi
		if [ "${suspicion:-${cut_off:-$unready}}" != "$reason" ]; then
			reason=${suspicion:-${cut_off:-$unready}}
			refuse_probes "${reason:+yes}"
			[ -z "$reason" ] && echo "this node serves again" || echo "this node steps aside: $reason"
		fi
		# A firewall's reload may have removed the table.
		if [ "$now" -ge "$check_at" ]; then
			check_at=$((now + 1000))
			# shellcheck disable=SC2086 # The family and the name.
			nft list table $table >/dev/null 2>&1 || refuse_probes "${reason:+yes}"
		fi
		if [ -n "$suspicion" ] && [ "$now" -ge "$hand_over_at" ]; then
			hand_over_at=$((now + 50))
			[ "$role" != stacked ] || hand_over &
			# A member that lags cannot take over, and etcd drops writes while it waits. So the peers take turns.
			successors="${successors#* }${successors%% *} "
			[ "$suspicion" != "$lossy_reason" ] || find_relief >"$readings" &
		fi
	done
}

peer_count=$(echo "$peers" | wc -w)
refuse_probes no && mkfifo "$readings" || exit
start_sensors >"$readings" &
judge <"$readings"
