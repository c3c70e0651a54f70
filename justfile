# What there is to do. `just` alone lists it; `sudo ./setup` installs what the recipes need.

# A root shell's PATH may have none of the toolchains that `setup` installs.
export PATH := env("HOME", "/root") + "/.cargo/bin:/usr/local/go/bin:" + env("PATH")

target := env("CARGO_TARGET_DIR", "target")
# `install`, `vmtest` and the tests share this build (ADR 54). Only packages get an optimised one.
binary := target / "debug/regent"
release_binary := target / "release/regent"

[private]
default:
    @just --list --unsorted

# Building shows what it is at, and then the tests are alone on the screen.
[private]
build *TARGETS:
    cargo test --locked --no-run {{ TARGETS }}

[private]
binary:
    cargo build --locked

# Install regent with its completions and man pages (root, unless PREFIX is yours)
install PREFIX="/usr/local": binary
    @.packaging/install {{ quote(binary) }} {{ quote(PREFIX) }}
    @echo installed {{ quote(PREFIX / "bin/regent") }}

# Remove what `install` installed; labs and the store stay
uninstall PREFIX="/usr/local":
    .packaging/uninstall {{ quote(PREFIX) }}

# Build a .deb and a tarball in target/packages
package: release
    .packaging/package {{ quote(release_binary) }} target/packages

# Install both packages in a clean Debian container, and run init, up and verify there (root)
try-package: package
    REGENT_SOURCE=build {{ quote(release_binary) }} -f examples/ha.yaml store build >/dev/null
    vmtests/packages/try target/packages/regent_*.deb target/packages/regent-*.tar.gz

[private]
release:
    cargo build --release --locked

# Cluster up, failover proven, report written, cluster down; or the scenarios with these words in their names (root)
vmtest *SCENARIOS:
    @{{ quote(just_executable()) }} {{ if SCENARIOS == "" { "failover" } else { "scenarios " + SCENARIOS } }}

[private]
failover: binary
    @vmtests/failover {{ quote(binary) }}

[private]
scenarios +WORDS: (suite "ci,long,release" WORDS)

[private]
suite SUITES *OPTIONS: (build "--test" "vmtests")
    cargo test --quiet --locked --test vmtests -- --suite {{ SUITES }} {{ OPTIONS }}

# The scenarios of CI; options as for `soak` (root)
e2e *OPTIONS: (suite "ci" OPTIONS)

# Every scenario, or some: `just soak mounts`, `just soak --part 2/8`, `just soak --list` (root, an idle machine)
soak *OPTIONS: (suite "ci,long" OPTIONS)

# What is slow by nature: the matrices, every failpoint, statistics, emulated machines, every version; options as for `soak` (root)
release-checks *OPTIONS: (suite "release" OPTIONS)

# Every built-in version of Kubernetes passes a failover, and is upgraded to the next (root)
versions: (release-checks "versions")

# The tests that need no cluster, of every crate or of one: `just test verify`, `just test verify ledger`
test CRATE="" *FILTERS: (run-tests (if CRATE == "" { "--workspace" } else { "--package regent" + replace("-" + CRATE, "-regent", "") }) FILTERS)

# More at once than there are cores, since much of their time is waiting.
[private]
run-tests CRATES FILTERS: (build CRATES)
    RUST_TEST_THREADS="${RUST_TEST_THREADS:-8}" cargo test --quiet --locked --no-fail-fast {{ CRATES }} -- {{ FILTERS }}

# Promises broken on purpose, one by one: the verdict must notice each
sabotage:
    cargo test --quiet --locked --package regent-verify -- judge::sabotage

# Mutants of what decides a verdict: its tests must notice each (cargo-mutants, hours; a part: `--shard 0/8`)
mutants *ARGS:
    cargo mutants --package regent-verify {{ ARGS }} -- --locked -- judge ledger matrix outage probe registers checks client_go workload_impact

# Format and lints: Rust, shell and Go
check:
    cargo fmt --all --check
    .ci/lint & cargo clippy --locked --workspace --all-targets -- -D warnings; clippy=$?; wait $! && exit $clippy

# The search for an order of calls beside porcupine's, on the same histories: generated ones, and those of evidence directories
porcupine *EVIDENCE:
    cargo run --quiet --release --locked --package regent-linearizable --example porcupine -- {{ EVIDENCE }}

# The time of every step of `up`, several runs (root); REGENT_RIVAL='command' is timed in turn
bench RUNS="3":
    REGENT_RUNS={{ quote(RUNS) }} {{ quote(just_executable()) }} benchmark time_every_step_of_up

# A benchmark on a lab or on servers; `just benchmark --list` names them (root)
benchmark +NAMES: (suite "bench" NAMES)

# The time of `up` with the file from `regent init`, as a ratio to a bare file (root)
bench-init RUNS="3": binary
    vmtests/bench-init {{ quote(binary) }} {{ RUNS }}

# The time of `up` with 20 workers, as a ratio to the default cluster (root, an idle machine)
bench-scale RUNS="3" WORKERS="20": binary
    vmtests/bench-scale {{ quote(binary) }} {{ RUNS }} {{ WORKERS }}

# The time and work of observing and planning 125, 250 and 500 nodes in memory
bench-planning:
    cargo test --quiet --locked --package regent-reconcile time_of_observing_and_planning -- --ignored --nocapture

# Failover with `tuning: fastest`, as ratios to `fast`: two turns of RUNS runs each (root, a minute per run)
bench-tuning RUNS="10":
    REGENT_RUNS={{ quote(RUNS) }} {{ quote(just_executable()) }} benchmark tuning

# The time from an empty store to the first verdict through a bundle, as a ratio to a source build (root, 15 minutes)
bench-first-verdict VERSION="1.37": binary
    vmtests/bench-first-verdict {{ quote(binary) }} {{ quote(VERSION) }}

# Build everything in the store again, for containers and machines, and compare the bits (root)
reproduce:
    cargo run --quiet --locked -- -f examples/machines.yaml store build
    cargo run --quiet --locked -- -f examples/machines.yaml store build --check

# Accept what the snapshots show now; review the diff like code
bless:
    INSTA_UPDATE=always cargo test --quiet --locked --workspace

# Write the JSON Schema of cluster.yaml, its reference and that of the evidence anew
schema:
    REGENT_BLESS=1 cargo test --quiet --locked --test spec --test evidence_fields -- schema_and_reference is_committed

# Licences, sources and banned crates (needs cargo-deny; without the advisory database)
deny:
    cargo deny --workspace check bans licenses sources

# The documentation of the crates, for contributors
doc:
    cargo doc --quiet --locked --no-deps --workspace --document-private-items
