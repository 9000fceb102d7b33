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
        missing "The released revisions are missing in a shallow clone: git fetch --unshallow"
}

need_python() {
    python3 -c 'import ensurepip' 2>/dev/null || apt_install "Python with venv" python3-venv
}

# Runs a command while Apache ZooKeeper runs, whose address it gets in ZNODE_TEST_CONNECT.
with_apache() (
    need_java
    directory=$(mktemp -d)
    trap 'tests/interop/zookeeper.sh stop "$directory"; rm -rf "$directory"' EXIT
    address=$(tests/interop/zookeeper.sh start "$directory" forceSync=no)
    ZNODE_TEST_CONNECT=$address "$@"
)
