#!/bin/sh
# Prints the name and process ID of each component, once apply-settings.sh has restarted them.
# Usage: print-component-processes.sh STAGING-DIRECTORY COMPONENT...
#
# Fails at the first that does not run. Its line then identifies its last run, and the error quotes its log.
set -eu
[ -e "$1/restarted" ] || { echo "the components have not restarted" >&2; exit 1; }
shift
for component; do
	# The kernel keeps 15 characters of a process's name.
	if pid=$(pgrep --newest -x --ns $$ --nslist net "$(printf %.15s "$component")"); then
		echo "$component $pid"
		continue
	fi
	if [ "$component" = kubelet ]; then
		run=$(systemctl show --property InvocationID --value kubelet)
		line=$(journalctl --quiet --output cat --lines 1 --identifier kubelet | cut -c -400)
	else
		# shellcheck disable=SC2012 # kubelet chooses these names.
		run=$(ls -t /var/log/pods/kube-system_"$component"-*/"$component"/*.log 2>/dev/null | head -n 1)
		line=$(tail -n 1 "$run" 2>/dev/null | cut -d ' ' -f 4- | cut -c -400)
	fi
	echo "$component $run"
	echo "$component is not running${line:+; it last logged: $line}" >&2
	exit 1
done
