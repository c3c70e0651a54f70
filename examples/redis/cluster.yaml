# A sealed lab with the default nodes, with two checks of the application. See docs/guides/test-your-application.md.
apiVersion: regent/v1
name: shop
hypervisor: {driver: lxc}
checks:
- name: redis
  tcp: redis.default:6379
  budget: 15s
- name: orders
  ledger: {write: [./orders, write], list: [./orders, list]}
  forward: {REDIS: "redis.default:6379"}
  every: 500ms
  timeout: 2s
  budget: 15s
