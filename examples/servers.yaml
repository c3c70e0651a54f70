# A highly available cluster on servers that exist, with Debian or Ubuntu on them. regent logs in by ssh, as root or as somebody who has
# sudo without a password, and puts a node on each, in a container that has the server's own address. `regent doctor --ssh` looks at them first;
# `regent down` leaves them as they were.
apiVersion: regent/v1
name: servers

# Where root's ~/.ssh/config does not say it. A machine may have its own: {address: 192.0.2.11, host: a.example.org, port: 2222}.
# ssh: {key: keys/prod, jump: ops@bastion.example.org}

controlPlane:
  machines: [root@192.0.2.11, root@192.0.2.12, root@192.0.2.13]

workers:
  machines: [admin@192.0.2.21, admin@192.0.2.22]

# haproxy and keepalived run beside the API servers; one of them has this address, which must be free.
loadBalancer:
  on: controlPlane
  address: 192.0.2.10

# The servers' own network: they reach one another without a router.
network:
  cidr: 192.0.2.0/24
