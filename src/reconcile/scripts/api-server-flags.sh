# shellcheck shell=sh
# Fragment: defines `api_flag NAME`, which prints the value of a flag in the API server's static pod.
api_flag() {
	sed -En "s/^ *- [\"']?--$1=([^\"' ]*).*/\1/p" "${manifests:-/etc/kubernetes/manifests}/kube-apiserver.yaml" 2>/dev/null | tail -n 1
}
