#!/usr/bin/env bash
# Builds programs of the last release.
#
#   programs.sh            compile its examples and the programs of its manual against this checkout
#   programs.sh worker     build worker.rs with it, and print the program's path
#   programs.sh write DIR  let it store data as in stored/, into DIR
#
# If a change breaks one of these programs on purpose, add a patch to upgrades/ that does to the
# release's sources what the changelog's upgrade step says.
#
# The sources come from the git history, so a shallow clone is not enough.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly RELEASE=efeaaa89
readonly ROOT=$PWD
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$ROOT/target}

# Copies the sources of the release into a new directory with this name, and sets `old` to it.
unpack() {
    if ! git cat-file -e "$RELEASE^{commit}" 2>/dev/null; then
        echo "revision $RELEASE is missing: fetch the whole history (git fetch --unshallow)" >&2
        exit 1
    fi
    old=$CARGO_TARGET_DIR/released/$1
    rm -rf "$old"
    mkdir -p "$old"
    git archive "$RELEASE" | tar -x -C "$old"
}

write() {
    local directory=$1
    unpack writer
    cp -r tests/released/writer "$old/writer"
    cp "$old/Cargo.lock" "$old/writer"
    cat >"$old/writer/Cargo.toml" <<'MANIFEST'
package = { name = "released-writer", edition = "2024" }
workspace = {}
bin = [{ name = "writer", path = "main.rs" }]
profile.dev.debug = false

[dependencies]
tokio = { version = "1", features = ["full"] }
znode = { path = ".." }
znode-recipes = { path = "../recipes" }
znode-testing = { path = "../testing-server" }
MANIFEST
    export CARGO_TARGET_DIR=$old/target
    cargo build --locked --manifest-path "$old/Cargo.toml" -p znode-cli
    cargo run --manifest-path "$old/writer/Cargo.toml" -- "$directory" "$CARGO_TARGET_DIR/debug/znode"
    rm -f "$directory/znode-server.lock"
    # The server fills a new log with 64 MiB of zeros. The first 4 KiB behind the last record are kept.
    perl -0777 -pi -e 's/\0{4096}\K\0+\z//' "$directory"/version-2/log.*
}

worker() {
    unpack worker
    mkdir "$old/worker"
    cp tests/released/worker.rs "$old/Cargo.lock" "$old/worker"
    cat >"$old/worker/Cargo.toml" <<'MANIFEST'
package = { name = "released-worker", edition = "2024" }
workspace = {}
bin = [{ name = "released-worker", path = "worker.rs" }]

[dependencies]
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
znode = { path = ".." }
znode-recipes = { path = "../recipes" }
MANIFEST
    cargo build --quiet --manifest-path "$old/worker/Cargo.toml"
    echo "$CARGO_TARGET_DIR/debug/released-worker"
}

# Turns the release's package of tests into one that has only the programs of the manual. Each code
# block becomes the body of a function.
collect_manual() {
    local page
    for page in "$old"/README.md "$old"/docs/*.md; do
        case ${page##*/} in
        # These show excerpts of programs in tests/readme and examples/.
        exploration.md | shards.md | test-a-fence.md | testing.md) continue ;;
        # This needs a system library.
        kerberos.md) continue ;;
        esac
        awk -v name="$(basename "$page" .md | tr A-Z- a-z_)" '
            /^```rust/ { print "fn " name "_line_" NR "() {"; is_code = 1; next }
            /^```/ && is_code { print "}"; is_code = 0 }
            is_code' "$page"
    done >"$old/tests/manual.rs"
    grep -q '^fn readme_line_' "$old/tests/manual.rs"

    # The other two modules of tests/readme check the manual, and are no part of it.
    sed -i '/^mod \(daily_life\|pages\);/d' "$old/tests/readme/main.rs"
    sed -i -e 's/"znode-tests"/"released-manual"/' -e 's/"lib\.rs"/"manual.rs"/' -e '/^test = false/d' \
        -e '/^\[dev-dependencies\]/d' -e '/^\[\[bin\]\]/,$d' "$old/tests/Cargo.toml"
    cat >>"$old/tests/Cargo.toml" <<MANIFEST
[dependencies.znode-tests]
path = "$ROOT/tests"

[[test]]
name = "readme"
path = "readme/main.rs"

[lints]
workspace = true
MANIFEST
}

compile() {
    local upgrades upgrade
    unpack programs
    mapfile -t upgrades < <(git ls-files 'tests/released/upgrades/*.patch')
    for upgrade in "${upgrades[@]}"; do
        patch --quiet --strip=1 --directory="$old" <"$upgrade"
    done
    collect_manual

    # The old workspace without its libraries. Dependencies on them lead to this checkout.
    {
        printf '[workspace]\nmembers = ["examples", "examples/fencing", "examples/web-service", "tests"]\n'
        sed -n '/^resolver/,/^\[workspace\.lints/p' "$old/Cargo.toml" | sed -e '$d' \
            -e "/^znode/s#version = \"[^\"]*\", path = \"#path = \"$ROOT/#"
        # Nothing calls the programs of the manual.
        printf '[workspace.lints.rust]\nwarnings = "allow"\n'
        # With the profile of this checkout, Cargo can reuse the dependencies that it has checked.
        printf '[profile.dev]\ndebug = false\n'
    } >"$old/Cargo.new"
    mv "$old/Cargo.new" "$old/Cargo.toml"
    sed -i "/^znode/s#path = \"\\.\\./\\.\\.#path = \"$ROOT#" "$old"/examples/{billing,web-service}/Cargo.toml
    cp Cargo.lock "$old"
    cp examples/billing/Cargo.lock "$old/examples/billing"

    cargo check --quiet --manifest-path "$old/Cargo.toml" --workspace --all-targets
    cargo check --quiet --manifest-path "$old/examples/billing/Cargo.toml"
    echo "the programs of release $RELEASE compile"
}

case "${1:-}:$#" in
:0) compile ;;
worker:1) worker ;;
write:2) write "$2" ;;
*)
    sed -n '2,/^[^#]/s/^# \{0,1\}//p' tests/released/programs.sh >&2
    exit 2
    ;;
esac
