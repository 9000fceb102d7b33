#!/usr/bin/env bash
# Runs the client and the recipes on older releases of Apache ZooKeeper.
#
#   older_servers.sh [RELEASE…]      by default 3.4.14, 3.5.10, 3.6.4 and 3.8.0
#
# The tests in `older_servers/` run on each release. Since 3.6, the suites `client` and `recipes` run, too.
# `older_servers.txt` lists their tests that need something that a release lacks. These tests are
# skipped, and each is printed with what it needs.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. .ci/cargo_test.sh

readonly NEEDS=tests/interop/older_servers.txt
readonly FULL_SUITES_SINCE=3.6

# is_before A B: returns whether release A is older than release B.
is_before() {
    ! printf '%s\n' "$2" "$1" | sort --version-sort --check=quiet
}

# Runs a suite without the tests that need a later release than ZK_VERSION.
run_suite() {
    local all suite test since what skips=()
    all=$(cargo test --locked -q --test "$1" -- --list)
    while read -r since suite test what; do
        [ "$suite" = "$1" ] || continue
        if ! grep -qxF "$test: test" <<<"$all"; then
            echo "$NEEDS: the suite $suite has no test $test" >&2
            return 1
        fi
        if is_before "$ZK_VERSION" "$since"; then
            echo "skipped on $ZK_VERSION: $test needs $what ($since)"
            skips+=(--skip "$test")
        fi
    done < <(grep -v '^#' "$NEEDS")
    cargo_test --locked -q --test "$1" -- --exact "${skips[@]}"
}

[ $# -gt 0 ] || set -- 3.4.14 3.5.10 3.6.4 3.8.0
dir=$(mktemp -d)
trap 'tests/interop/zookeeper.sh stop "$dir" 2>/dev/null; rm -rf "$dir"' EXIT
export ZK_VERSION ZNODE_TEST_CONNECT
for ZK_VERSION in "$@"; do
    echo "--- Apache ZooKeeper $ZK_VERSION"
    ZNODE_TEST_CONNECT=$(tests/interop/zookeeper.sh start "$dir" forceSync=no)
    cargo_test --locked -q --test interop older_servers:: -- --ignored
    if ! is_before "$ZK_VERSION" "$FULL_SUITES_SINCE"; then
        run_suite client
        run_suite recipes
    fi
    tests/interop/zookeeper.sh stop "$dir"
done
