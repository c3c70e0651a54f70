#!/bin/sh
# Prints "complete NAME" for each image that containerd can export, and "incomplete NAME" for one whose layers it has
# discarded. Prints nothing on a server without containerd. Changes nothing, and takes no arguments.
ctr --namespace k8s.io images check 2>/dev/null | awk 'NR > 1 { print ($4 == "complete" ? "complete" : "incomplete"), $1 }'
