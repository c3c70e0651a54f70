#!/bin/sh
# Makes the cluster of ./cluster.yaml and has it lose nodes under load, as ./matrix.yaml says. Ends with 1 if it gets over that worse than the
# matrix expects. As root; regent's own checkout is in ./regent.
set -eu
# Without QEMU nodes are containers, also where there is a /dev/kvm: virtual machines need half as much memory again.
REGENT_QEMU=0 ./regent/setup
export PATH="$PWD/regent/target/debug:$HOME/.cargo/bin:/usr/local/go/bin:$PATH"
cargo build --quiet --locked --manifest-path regent/Cargo.toml

# Fails at once if the cache lacks something, which `regent up` would build instead.
if grep -q '^caches:' cluster.yaml; then regent store pull; fi

trap 'regent down' EXIT
regent up
status=0
regent verify --matrix matrix.yaml --retry-void 2 || status=$?
cat evidence/*-matrix/matrix.md >>"${GITHUB_STEP_SUMMARY:-summary.md}"
exit "$status"
