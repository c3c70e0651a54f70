#!/bin/sh
# Removes images from containerd, so that kubelet pulls them from their registry.
# Arguments: the images' references.
systemctl start containerd
ctr --namespace k8s.io images remove "$@"
