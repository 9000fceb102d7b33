#!/usr/bin/env bash
# Checks what a new user gets, who has no lock file of ours.
#
#   newest_crates.sh
#
# In a copy of the checkout, it updates all dependencies, builds with warnings denied, and runs the
# tests. It also prints the dependencies that have a newer incompatible version, and fails if users
# must share one of them with us: see newer_versions.py.
#
# The result depends on other projects' releases, so .ci/run does not call this script.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. .ci/cargo_test.sh

readonly WORK=${CARGO_TARGET_DIR:-$PWD/target}/newest-crates
# The package in gssapi/ needs a system library, so it is only checked for newer versions.
readonly MANIFESTS=(Cargo.toml gssapi/Cargo.toml)

copy_checkout() {
    rm -rf "$WORK/sources"
    mkdir -p "$WORK/sources"
    git ls-files -z --cached --others --exclude-standard |
        tar -c --null --ignore-failed-read -T - | tar -x -C "$WORK/sources"
}

# Cargo holds back crates that need a newer compiler than `rust-version`. A new project has no such
# key, so it gets all that its own compiler can build.
update() {
    local manifest=$1 compiler
    compiler=$(rustc --version | sed -E 's/^rustc ([0-9.]+).*/\1/')
    sed -i.original -E "s/^rust-version = .*/rust-version = \"$compiler\"/" "$manifest"
    cargo update --manifest-path "$manifest"
    mv "$manifest.original" "$manifest"
}

copy_checkout
cd "$WORK/sources"
for manifest in "${MANIFESTS[@]}"; do
    update "$manifest"
done

# An unsupported version must not hide the results of the tests.
status=0
python3 -B tests/interop/newer_versions.py "${MANIFESTS[@]}" || status=$?

export CARGO_TARGET_DIR=$WORK/target RUSTFLAGS="${RUSTFLAGS:-} -D warnings"
cargo_test --locked -q --no-fail-fast

[ "$status" = 0 ] || echo "newest_crates.sh: the tests pass, but the check of newer versions above has failed" >&2
exit "$status"
