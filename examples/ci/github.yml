# Copy this to .github/workflows/failover.yml.
name: failover
on:
  pull_request:
    paths: [cluster.yaml, regent.lock, matrix.yaml, failover.sh]
permissions: {contents: read}
jobs:
  failover:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix: {shard: [1, 2]}
    container:
      image: debian:13
      options: --privileged --cgroupns=host
      volumes: ["/var/lib/regent:/var/lib/regent"]
    steps:
      - uses: actions/checkout@v4
      - run: sh failover.sh ${{ matrix.shard }}/${{ strategy.job-total }}
        env:
          REGENT_DEB: ${{ vars.REGENT_DEB }}
          REGENT_SHA256: ${{ vars.REGENT_SHA256 }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: evidence-${{ matrix.shard }}
          path: evidence
