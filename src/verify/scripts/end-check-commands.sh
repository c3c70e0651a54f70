#!/bin/sh
# Kills the commands of checks when regent ends, even by SIGKILL. Each input line is `+ GROUP` for a process group that has
# started, or `- GROUP` for one that has ended. The input closes with regent. Argument: a directory to remove then.
trap '' HUP INT TERM
groups=' '
while read -r change group; do
	case $change$groups in
	+*) groups="$groups$group " ;;
	-*" $group "*) groups="${groups%% "$group" *} ${groups#* "$group" }" ;;
	esac
done
for group in $groups; do
	kill -s KILL -- "-$group"
done
rm -rf -- "$1"
