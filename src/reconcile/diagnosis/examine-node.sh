#!/bin/sh
# Prints what could explain a node's failure as key=value lines. Changes nothing. Runs without `set -e`.
# Usage: examine-node.sh BACKUP-DIRECTORY UNIT...
#
# It reads containerd's and kubelet's files instead of asking them, because they may be what has failed.
backups=$1
shift
date +now=%s
sed 's/^/forwarding=/' /proc/sys/net/ipv4/ip_forward

for directory in "$REGENT_ETCD_DATA" /var/lib/containerd /var/lib/kubelet /var/log; do
	[ -d "$directory" ] || continue
	options=$(findmnt --noheadings --output OPTIONS --target "$directory" | tail -n 1)
	echo "disk=${options%%,*} $(df --block-size=1 --output=size,avail,itotal,iavail "$directory" | tail -n 1) $directory"
done

# Prints the last error of a unit's own process, and not that of systemd. Usage: last_error UNIT PATTERN [SECONDS]
# A running kubelet repeats an error while it holds, so one that is older than SECONDS is over.
last_error() {
	journalctl --quiet --output cat --lines 200 ${3:+"--since=-$3s"} "_SYSTEMD_UNIT=$1.service" |
		grep -E -e '^[EF][0-9]{4} ' -e 'level=(error|fatal)' -e '^(containerd|Error|panic): ' -e '\[ALERT\]' | grep -E -e "$2" | tail -n 1 | cut -c -2000
}

for unit; do
	state=$(systemctl show --property LoadState,ActiveState --value "$unit" | tr '\n' ' ')
	case $state in
		'loaded active '*) ! grep -qs '^State:.T' "/proc/$(systemctl show --property MainPID --value "$unit")/status" || echo "unit=$unit paused" ;;
		not-found*) ;;
		*) echo "unit=$unit ${state#* }$(last_error "$unit" .)" ;;
	esac
done
echo "report-error=$(last_error kubelet '(update|ensure) lease|node status|register node' 20)"

root=$(sed -n "s/^root *= *[\"']\(.*\)[\"'].*/\1/p" /etc/containerd/config.toml 2>/dev/null)
for component in etcd kube-apiserver kube-controller-manager kube-scheduler; do
	[ -e "/etc/kubernetes/manifests/$component.yaml" ] || continue
	# The kernel keeps 15 characters of a process's name.
	if pid=$(pgrep --newest -x --ns $$ --nslist net "$(printf %.15s "$component")"); then
		echo "process=$component $(sed -n 's/^State:[[:space:]]*\(.\).*/\1/p' "/proc/$pid/status")"
	else
		# Kubelet's other errors that name it only follow from its absence.
		echo "process=$component none $(last_error kubelet "(Error syncing pod|process manifest|admit pod).*$component" 90)"
	fi
	[ -z "$(find "/etc/kubernetes/manifests/$component.yaml" -cmin -2)" ] || echo "edited=$component"
	for log in /var/log/containers/*_kube-system_"$component"-*.log; do
		id=${log##*-}
		status=$(cat "${root:-/var/lib/containerd}/io.containerd.grpc.v1.cri/containers/${id%.log}/status" 2>/dev/null) || continue
		case $status in *'"FinishedAt":0,'*) continue ;; esac
		echo "exit=$component $(readlink "$log") $status"
		# The runtime puts a time, a stream and a tag before each line.
		tail -n 2000 "$log" | cut -d ' ' -f 4- | cut -c -2000 |
			grep -m 3 -E '^(panic: |fatal error: |Error: |F[0-9]{4} |flag provided but not defined|invalid value )|"level":"(panic|fatal)"|"command failed"|failed to verify flags' |
			sed 's/^/said=/'
	done
done

server=/etc/kubernetes/manifests/kube-apiserver.yaml
[ ! -e $server ] || echo "encrypts=$(grep -c -e '^[ -]*--encryption-provider-config=' $server)"

if [ -n "$backups" ]; then
	# A dead network mount must not hold up the rest.
	echo "backup-mount=$(timeout -s KILL 1 df --output=target "$backups" 2>/dev/null | sed -n 2p)"
	findmnt --fstab --noheadings --output TARGET | sed 's/^/fstab=/'
fi
