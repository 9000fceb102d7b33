# shellcheck shell=bash
# What .ci/run and .ci/long share. They source this file in the root of the repository.
#
# A step is a function. A script lists its steps in STEPS, each as "name  description", and calls
# `run_steps` with the names from its command line.

. .ci/cargo_test.sh

readonly TARGET=${CARGO_TARGET_DIR:-$PWD/target}
# Tools that are not installed for the whole system.
readonly TOOLS=$TARGET/tools

# Runs the named steps, or all of them, and prints what each took. Ends at the first failure.
run_steps() {
    local all=("${STEPS[@]%% *}") name started times=()
    if [ "$*" = --list ]; then
        printf '%s\n' "${all[@]}"
        return
    fi
    for name in "$@"; do
        if [[ " ${all[*]} " != *" $name "* ]]; then
            [ "$name" = --help ] || echo "There is no step '$name'." >&2
            usage
        fi
    done
    [ $# -gt 0 ] || set -- "${all[@]}"
    command -v cargo >/dev/null || missing "Rust is missing: install it with rustup."
    rustc --version
    cargo fetch --locked --quiet
    for name in "$@"; do
        printf '\n=== %s\n' "$name"
        started=$SECONDS
        "step_${name//-/_}"
        times+=("$(printf '%5d s  %s' $((SECONDS - started)) "$name")")
    done
    printf '\n=== all steps passed in %d s\n' "$SECONDS"
    printf '%s\n' "${times[@]}"
}

# Prints the first comment of the script and its steps, and exits.
usage() {
    sed -n '2,/^[^#]/s/^# \{0,1\}//p' ".ci/${0##*/}" >&2
    printf '\nSteps:\n' >&2
    printf '  %s\n' "${STEPS[@]}" >&2
    exit 2
}

# Prints what the user has to provide, and exits.
missing() {
    echo "$1" >&2
    exit 1
}

# Installs Debian's packages if a program is missing: `need PROGRAM PACKAGE…`.
need() {
    command -v "$1" >/dev/null || apt_install "$@"
}

# Installs Debian's packages, or names them if it cannot: `apt_install WHAT PACKAGE…`.
apt_install() {
    if [ "$EUID" != 0 ] || ! command -v apt-get >/dev/null; then
        missing "$1 is missing. On Debian: sudo apt-get install ${*:2}"
    fi
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${@:2}"
}

need_java() {
    need javac default-jdk-headless
    need mvn maven
}

need_history() {
    [ "$(git rev-parse --is-shallow-repository)" = false ] ||
        missing "The last release is missing in a shallow clone: git fetch --unshallow"
}

need_python() {
    python3 -c 'import ensurepip' 2>/dev/null || apt_install "Python with venv" python3-venv
}

# Runs a command while Apache ZooKeeper runs, whose address it gets in ZNODE_TEST_CONNECT.
with_apache() {
    with_server start_standalone "$@"
}

# Does the same with a server whose numbers are large, as in an ensemble that has run for years.
with_unusual_apache() {
    with_server start_unusual "$@"
}

# `with_server START COMMAND…`: START gets a new directory, and prints the address of its server.
with_server() (
    need_java
    directory=$(mktemp -d)
    trap 'tests/interop/zookeeper.sh stop "$directory"; rm -rf "$directory"' EXIT
    address=$("$1" "$directory")
    ZNODE_TEST_CONNECT=$address "${@:2}"
)

start_standalone() {
    tests/interop/zookeeper.sh start "$1" forceSync=no
}

# Starts an ensemble of one member. Its id makes the session ids negative, and its epoch makes the
# zxids too large for a floating-point number to hold exactly.
start_unusual() {
    local id=200 epoch=3000000
    mkdir -p "$1/data/version-2"
    echo "$id" >"$1/data/myid"
    echo "$epoch" >"$1/data/version-2/currentEpoch"
    echo "$epoch" >"$1/data/version-2/acceptedEpoch"
    ZK_KEEP_DATA=1 tests/interop/zookeeper.sh start "$1" forceSync=no standaloneEnabled=false \
        initLimit=100 syncLimit=50 "server.$id=127.0.0.1:free:free"
}

# Runs a command while PostgreSQL runs on loopback. The command gets the connection string in
# ZNODE_TEST_POSTGRES.
with_postgres() (
    # Debian keeps the server's programs out of the PATH.
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || apt_install PostgreSQL postgresql
    programs=$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | sort -V | tail -n 1)
    programs=${programs%/initdb}

    directory=$(mktemp -d)
    as_owner=(env --chdir="$directory")
    pg_ctl() { "${as_owner[@]}" "$programs/pg_ctl" --silent --pgdata=data "$@"; }
    trap '[ ! -e "$directory/data/postmaster.pid" ] || pg_ctl --mode=immediate stop; rm -rf "$directory"' EXIT
    # Other users of the machine can reach the port.
    password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
    echo "$password" >"$directory/password"
    # PostgreSQL refuses to run as root.
    if [ "$EUID" = 0 ]; then
        chown -R nobody: "$directory"
        as_owner+=(setpriv --reuid=nobody --regid=nogroup --clear-groups)
    fi
    "${as_owner[@]}" "$programs/initdb" --pgdata=data --username=postgres --auth=password \
        --pwfile=password --encoding=UTF8 --no-locale --no-sync >/dev/null

    # PostgreSQL cannot choose a free port itself.
    for _ in {1..5}; do
        port=$((20000 + RANDOM % 10000))
        if pg_ctl --log=log --options="-h 127.0.0.1 -p $port -k '' -c fsync=off" start; then
            ZNODE_TEST_POSTGRES="host=127.0.0.1 port=$port user=postgres password=$password" "$@"
            exit
        fi
    done
    cat "$directory/log" >&2
    exit 1
)
