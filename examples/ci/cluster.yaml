# The cluster that CI tests. After a change of this file or of regent, run `regent store push` and commit regent.lock.
apiVersion: regent/v1
name: ci
hypervisor:
  driver: lxc
# Replace the host in both keys with your registry.
caches: [registry.example.com/regent-cache]
registries:
  registry.example.com:
    username: ci
    passwordEnv: REGISTRY_TOKEN
