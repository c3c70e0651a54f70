# The faults that a pull request must survive; about four minutes. For twenty faults, use `regent verify --matrix`.
- faults: [power-cut]
  targets: [etcd-leader, any-worker]
  expect: survives
