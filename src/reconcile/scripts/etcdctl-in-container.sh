#!/bin/sh
# Fragment for adopted nodes: defines etcdctl as a function that runs the binary in the etcd container.
# That container sees only the files of etcd.
etcdctl() {
	for container in $(ctr --namespace k8s.io containers list | awk '$2 ~ "/etcd:" { print $1 }'); do
		! ctr --namespace k8s.io tasks exec --exec-id "regent-$$" "$container" etcdctl "$@" || return 0
	done
	return 1
}
