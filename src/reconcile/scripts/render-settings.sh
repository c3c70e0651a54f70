#!/bin/sh
# Lets kubeadm write a node's static pods, config.yaml and kubeadm-flags.env in dry runs, which change nothing else.
# Usage: render-settings.sh KUBEADM stacked|external|etcd|worker DIRECTORY...
# Each directory has kubeadm.yaml, and gets the files.
set -eu
kubeadm=$1 runs=$2
shift 2
for directory; do
	mkdir -p "$directory/patches" "$directory/out"
	export KUBEADM_INIT_DRYRUN_DIR="$directory/out"
	phase() { "$kubeadm" init phase "$@" --dry-run --config "$directory/kubeadm.yaml" >/dev/null; }
	phase kubelet-start
	case $runs in stacked | external) phase control-plane all ;; esac
	case $runs in stacked | etcd) phase etcd local ;; esac
	# Older versions create a subdirectory for each run.
	find "$directory/out" -type f -exec mv -t "$directory" {} +
done
