#!/bin/sh
# Removes the last taint from kubelet's flags, so that only its first registration has it.
# Usage: forget-registration-taint.sh KEY
flags=/var/lib/kubelet/kubeadm-flags.env
[ ! -f $flags ] || sed -i -E -e "s#--register-with-taints=$1=?:NoSchedule ?##" -e "s#,$1=?:NoSchedule##" $flags
