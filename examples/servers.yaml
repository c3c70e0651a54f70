# A highly available cluster on existing Debian or Ubuntu servers. regent logs in by SSH, as root or as a user with
# passwordless sudo. Each server becomes an ordinary kubeadm node with its own host name.
# Run `regent doctor --ssh` to check the servers first. `regent down` returns them to their previous state.
apiVersion: regent/v1
name: servers

# SSH settings, if your ~/.ssh/config lacks them. A machine can override them:
# {address: 192.0.2.11, host: a.example.org, port: 2222}.
# ssh: {key: keys/prod, jump: ops@bastion.example.org}

controlPlane:
  machines: [root@192.0.2.11, root@192.0.2.12, root@192.0.2.13]

workers:
  machines: [admin@192.0.2.21, admin@192.0.2.22]

# haproxy and keepalived run on the control-plane nodes. The address is their virtual IP, and must be unused.
loadBalancer:
  on: controlPlane
  address: 192.0.2.10

# The servers' subnet. The virtual IP and the default pod network do not cross a router.
network:
  cidr: 192.0.2.0/24
