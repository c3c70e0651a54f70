# The cluster that upstream's tests are run on: the default one, in containers.
apiVersion: regent/v1
name: conformance
hypervisor:
  driver: lxc
