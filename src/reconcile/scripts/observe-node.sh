#!/bin/sh
# Prints a node's configuration fingerprint, boot time and clock as key=value lines. Changes nothing.
# No arguments. Runs without `set -e`: every key is optional.

[ -s /var/lib/regent/configured ] && read -r mark </var/lib/regent/configured && echo "configured=$mark"
read -r text </proc/uptime && echo "uptime=$text"
read -r text </proc/1/stat && echo "init=$text"
date +now=%s.%N
