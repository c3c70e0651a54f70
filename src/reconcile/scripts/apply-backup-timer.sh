#!/bin/sh
# Starts the backup timer, or stops it and removes its files.
# Usage: apply-backup-timer.sh enable|remove TIMER-UNIT SCRIPT-FILE SERVICE-FILE TIMER-FILE
set -eu
wanted=$1 timer=$2 script_file=$3 service_file=$4 timer_file=$5
if [ "$wanted" = enable ]; then
	systemctl enable --quiet "$timer"
	systemctl restart "$timer"
else
	[ ! -e "$timer_file" ] || systemctl disable --quiet --now "$timer"
	rm -f "$script_file" "$service_file" "$timer_file"
fi
