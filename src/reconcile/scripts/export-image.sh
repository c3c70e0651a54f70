#!/bin/sh
# Writes an image of containerd to standard output, as an archive for this server's architecture. Changes nothing.
# Usage: export-image.sh IMAGE
set -eu
image=$1
# containerd stores the name without a tag if there is a digest, and with Docker Hub's prefix if there is no registry.
case $image in *@*) name=${image%@*} && case ${name##*/} in *:*) image=${name%:*}@${image#*@} ;; esac ;; esac
for name in "$image" "docker.io/$image" "docker.io/library/$image"; do
	ctr --namespace k8s.io images list --quiet | grep -Fqx -- "$name" || continue
	ctr --namespace k8s.io images export - "$name"
	exit
done
echo "containerd has no image $image" >&2
exit 1
