# regent's cluster of the comparison. kind.yaml has the same nodes.
apiVersion: regent/v1
name: peer
hypervisor:
  driver: lxc
