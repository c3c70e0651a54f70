# The default cluster on virtual machines. Without hardware virtualisation the CPU is emulated, and two cores are too
# slow for three control-plane nodes to join. The default, `driver: auto`, uses containers on such a host.
apiVersion: regent/v1
name: machines
hypervisor:
  driver: qemu
