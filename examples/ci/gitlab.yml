# Add this to .gitlab-ci.yml.
failover:
  image: debian:13
  timeout: 60 minutes
  parallel: 2
  rules:
    - changes: [cluster.yaml, regent.lock, matrix.yaml, failover.sh]
  script: sh failover.sh "$CI_NODE_INDEX/$CI_NODE_TOTAL"
  artifacts:
    when: always
    paths: [evidence, summary.md]
    reports: {junit: "evidence/*-matrix/junit.xml"}
