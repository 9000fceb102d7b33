# The steps that .ci/run and .ci/long are made of. Sourced, from the root of the repository.

readonly CARGO_DENY_VERSION=0.20.2
readonly CARGO_SEMVER_CHECKS_VERSION=0.51.0
# How many programs take a lock and end without closing their client, in plain text and by TLS.
readonly PROGRAMS=100
STARTED=$SECONDS
STEP_TIMES=()
CLEAN_UP=()

# Nothing is built twice here, and what the compiler keeps for a second time is three times as large
# as what it makes.
export CARGO_INCREMENTAL=0

trap 'clean_up' EXIT

clean_up() {
    local command
    for command in "${CLEAN_UP[@]:-}"; do
        [ -z "$command" ] || eval "$command" || true
    done
}

step() {
    local name=$1 started=$SECONDS
    shift
    printf '\n=== %s\n' "$name"
    "$@"
    STEP_TIMES+=("$(printf '%5d s  %s' $((SECONDS - started)) "$name")")
}

summary() {
    printf '\n=== all steps passed in %d s\n' $((SECONDS - STARTED))
    printf '%s\n' "${STEP_TIMES[@]}"
    printf 'what was built takes %s\n' "$(du -sh "${CARGO_TARGET_DIR:-target}" | cut -f 1)"
}

install_tools() {
    cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    if [ "$(cargo deny --version 2>/dev/null)" != "cargo-deny $CARGO_DENY_VERSION" ]; then
        cargo install cargo-deny --version "$CARGO_DENY_VERSION" --locked
    fi
    if [ "$(cargo semver-checks --version 2>/dev/null)" != "cargo-semver-checks $CARGO_SEMVER_CHECKS_VERSION" ]; then
        # Without optimisation: it is built in half the time, and runs for a few seconds.
        CARGO_PROFILE_DEV_DEBUG=0 cargo install cargo-semver-checks --debug \
            --version "$CARGO_SEMVER_CHECKS_VERSION" --locked
    fi
    command -v java >/dev/null || apt_install default-jre-headless
    command -v mvn >/dev/null || apt_install maven
    command -v valgrind >/dev/null || apt_install valgrind
    command -v chromedriver >/dev/null || apt_install chromium chromium-driver
    python3 -m venv --help >/dev/null 2>&1 || apt_install python3-venv
    cargo fetch --locked
    rustc --version
}

apt_install() {
    apt-get update -q && apt-get install -q -y --no-install-recommends "$@"
}

# With all features, and without any; the server also by itself, since others here want its features.
lints() {
    cargo clippy --workspace --all-targets --all-features --locked -- -D warnings
    cargo clippy --workspace --all-targets --locked -- -D warnings
    cargo clippy -p znode-testing --all-targets --locked -- -D warnings
}

# The README is what a newcomer follows, so its command is the one that counts.
readme_test_command() {
    local command
    command=$(sed -nE 's/^\$ (cargo test[^#]*).*$/\1/p' README.md | head -n 1 | xargs)
    [ -n "$command" ] || { echo "README.md names no test command" >&2; return 1; }
    echo "$command"
}

readme_tests() {
    local command
    command=$(readme_test_command)
    $command
}

# Tests that need a feature. All steps that run tests select the same packages as the README's command,
# once with the features that these packages need and once with all, so each is compiled only twice.
feature_tests() {
    cargo test --locked -q --all-features --test znode --test znode_testing -- compression sasl tls
    cargo test --locked -q --all-features --test client --test recipes -- features compressed discovery
    cargo test --locked -q --all-features --test secure
    cargo test --locked -q --all-features --doc -- manual::
}

# Servers, links, disks and clients in simulated time; each seed is a run of its own.
simulated_world() {
    ZNODE_SIM_SEEDS=$1 cargo test --locked -q --release -p znode-testing --lib simulator:: -- --nocapture
}

docs() {
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --all-features --locked
}

# Programs that were written for the released version must keep compiling.
released_programs() {
    tests/released/programs.sh
    cargo test --locked -q --all-features --test released
}

# The public interfaces against those of the released version.
released_interfaces() {
    local package released
    released=${CARGO_TARGET_DIR:-target}/released-sources
    rm -rf "$released" && mkdir -p "$released"
    git archive "$(tests/released/programs.sh revision)" | tar -x -C "$released"
    for package in znode znode-recipes znode-testing; do
        cargo semver-checks --package "$package" --baseline-root "$released" \
            --all-features --release-type minor
    done
}

# The oldest Rust that the packages say they take.
oldest_rust() {
    local version
    version=$(sed -nE 's/^rust-version = "(.*)"$/\1/p' Cargo.toml)
    rustup toolchain install "$version" --profile minimal >/dev/null
    cargo "+$version" check --locked -q -p znode -p znode-recipes -p znode-testing --all-features
}

# What one package needs must not come to it through another's features, and nothing but what a
# user needs is published.
packages_alone() {
    local package list
    for package in znode znode-recipes znode-testing; do
        list=${CARGO_TARGET_DIR:-target}/$package.list
        cargo check --locked -p "$package"
        cargo check --locked -p "$package" --all-features
        unoptimized_unit_tests "$package"
        cargo package --locked --list --allow-dirty -p "$package" >"$list"
        if grep -vE '^(src/.*\.(rs|txt|html)|README\.md|CHANGELOG\.md|LICENSE-(MIT|APACHE)|Cargo\.(toml|toml\.orig|lock)|\.cargo_vcs_info\.json)$' "$list"; then
            echo "the above files would be published with $package and no user needs them"
            return 1
        fi
    done
    unoptimized_unit_tests znode-recipes --all-features
}

# Optimizing the client and the server for their unit tests would take longer than it saves.
# Unlike in the README's command, they have debug assertions here.
unoptimized_unit_tests() {
    local package settings=()
    for package in znode znode-testing; do
        settings+=(--config "profile.dev.package.$package.opt-level=0")
        settings+=(--config "profile.dev.package.$package.debug-assertions=true")
    done
    cargo test --locked -q --lib "${settings[@]}" -p "$@"
}

apache_start() {
    APACHE_DIR=$(mktemp -d)
    APACHE=$(tests/interop/zookeeper.sh start "$APACHE_DIR" forceSync=no)
    CLEAN_UP+=("tests/interop/zookeeper.sh stop '$APACHE_DIR'; rm -rf '$APACHE_DIR'")
    echo "Apache ZooKeeper at $APACHE"
}

apache_suites() {
    ZNODE_TEST_CONNECT=$APACHE ZNODE_TEST_PROGRAMS=$PROGRAMS \
        cargo test --locked --test client --test recipes
    ZNODE_TEST_CONNECT=$APACHE cargo test --locked --all-features --test recipes \
        -- discovery
    ZNODE_TEST_CONNECT=$APACHE cargo test --locked --test program
}

# Starts servers of its own, each with what a test needs.
apache_secure() {
    ZNODE_TEST_APACHE=1 ZNODE_TEST_PROGRAMS=$PROGRAMS \
        cargo test --locked --all-features --test secure --test ensemble
}

# The suites of ours on each role that a server of an ensemble may have.
cluster_suites() {
    local role
    for role in "$@"; do
        ZNODE_TEST_CLUSTER=$role cargo test --locked -q --test client --test recipes
    done
}

# Ensembles of processes, of both kinds: `ensembles VARIABLE=VALUE…`.
ensembles() {
    env ZNODE_TEST_APACHE=1 "$@" cargo test --locked -q --test ensemble
}

# kazoo's suite and ours, while the leader is killed every few seconds.
suites_under_blows() {
    local suite program
    suite='tests/interop/kazoo.sh "$CONNECT" --no-4lw --blows "$BLOWS"'
    ZNODE_TEST_SUITE=$suite cargo test --locked -q --test ensemble -- a_suite --nocapture
    program=$(cargo test --locked --test client --no-run 2>&1 |
        sed -n 's/^ *Executable.*(\(.*\))$/\1/p')
    # What the servers know of each other is what they know of each other anywhere.
    suite="ZNODE_TEST_CLUSTER=leader tests/interop/under_blows.py \"\$CONNECT\" \"\$BLOWS\" '$(realpath "$program")'"
    # Skipped, because this test does not pass on such an ensemble even without faults.
    suite+=" --skip the_method_follow_config_ignores_a_configuration_without_servers"
    ZNODE_TEST_SUITE=$suite cargo test --locked -q --test ensemble -- a_suite --nocapture
}

# A server of its own: what earlier tests have left would show, and the reaper would take zxids.
apache_differential() {
    local dir address
    dir=$(mktemp -d)
    address=$(ZK_JVM_EXTRA="-Dznode.container.checkIntervalMs=100000000" \
        tests/interop/zookeeper.sh start "$dir" forceSync=no enforceQuota=true)
    CLEAN_UP+=("tests/interop/zookeeper.sh stop '$dir' 2>/dev/null; rm -rf '$dir'")
    env ZNODE_TEST_CONNECT="$address" "$@" cargo test --locked --test differential
    tests/interop/zookeeper.sh stop "$dir"
}

# Starts servers of its own, too, on files that ours has written.
files_to_and_fro() {
    tests/interop/files.sh
}

apache_lock() {
    ZNODE_CONNECT=$APACHE/ci cargo run --locked -q --example lock
}

# Debian's list of packages may never have been fetched.
c_client() {
    apt-cache show zookeeper-bin >/dev/null 2>&1 || apt-get update -q
    tests/interop/c_client.sh
}

kazoo_ours() {
    local out fifo
    out=$(mktemp) fifo=$(mktemp -u)
    mkfifo "$fifo"
    cargo build --locked -q --example test_server
    # It runs for as long as its standard input is open.
    "${CARGO_TARGET_DIR:-target}/debug/examples/test_server" <"$fifo" >"$out" &
    local pid=$!
    exec 9>"$fifo"
    CLEAN_UP+=("exec 9>&-; rm -f '$out' '$fifo'")
    local waited
    for waited in $(seq 100); do
        grep -q . "$out" && break
        sleep 0.05
    done
    tests/interop/kazoo.sh "$(head -n1 "$out")" "$@"
    exec 9>&-
    wait "$pid"
}

# Runs a command of cargo on the benchmarks, always with the same features, so that the server is compiled once.
benchmarks() {
    cargo "$1" --locked -q --release -p znode-benchmarks --features counting "${@:2}"
}

bench_smoke() {
    local mode
    benchmarks test --lib --bins
    for mode in get set mixed create-delete connect churn fan-out lock contend contend-once semaphore \
        queue counter cache roam start start-cluster inside stop stop-cluster restart failover fsync ping-pong \
        grow-nodes grow-watches grow-sessions grow-watchers grow-ephemerals grow-cache grow-requests \
        grow-hosts grow-members; do
        benchmarks run --bin bench -- --mode "$mode" --sessions 2 --nodes 1000 --seconds 0.3
    done
    for mode in get set lock contend contend-once semaphore queue; do
        benchmarks run --bin bench -- --floor --mode "$mode" --sessions 4 --seconds 0.3
    done
    benchmarks run --bin bench -- --rate 1000 --seconds 0.3
    benchmarks run --bin bench -- --unordered --allocations --seconds 0.3
    benchmarks run --bin bench -- --tasks --seconds 0.3
    benchmarks run --bin bench -- --mode hold --sessions 10 --nodes 100 --seconds 0.3 </dev/null
    benchmarks run --bin bench -- --constant --no-embedded --seconds 0.3
    benchmarks run --bin bench -- --constant --synced --no-embedded --mode set --sessions 4 --seconds 0.3
}

# What no load changes: fails if anything takes a tenth more than is committed.
instructions() {
    benchmarks run --bin instructions
}
