#!/usr/bin/env bash
# Compiles the programs of each released revision against the crates of this checkout: programs that
# were written for a released revision must keep compiling.
#
#   programs.sh                      compile them
#   programs.sh compile REVISION     compile those of one revision
#   programs.sh revisions            print the released revisions
#   programs.sh write REVISION DIR   let a released revision store data as in stored/, into DIR
#   programs.sh worker [REVISION]    build worker.rs with a revision, by default the newest, and print its path
#
# The sources come from the git history, so a shallow clone is not enough.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly REVISIONS=(19e53ab 0d719cc9 53683d97 0a5a0450 bd513e01 10b30d1b 9be6f913 9d23ec4e 12d8f5fe e504f394 cf19380b 498c256a 1d792261 af1d7054 a7ed5f22)
readonly ROOT=$PWD
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$ROOT/target}

# Copies the sources of a revision into a new folder, and sets `old` to it.
unpack() {
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        echo "revision $1 is missing: fetch the whole history (git fetch --unshallow)" >&2
        exit 1
    fi
    old=$CARGO_TARGET_DIR/released/$1
    rm -rf "$old"
    mkdir -p "$old"
    git archive "$1" | tar -x -C "$old"
}

write() {
    local revision=$1 directory=$2
    unpack "$revision"
    cp -r tests/released/writer "$old/writer"
    cat >"$old/writer/Cargo.toml" <<'MANIFEST'
[package]
name = "released-writer"
version = "0.1.0"
edition = "2024"

[workspace]

[[bin]]
name = "writer"
path = "main.rs"

[features]
since-0d719cc9 = []
since-53683d97 = ["since-0d719cc9"]
since-0a5a0450 = ["since-53683d97"]
since-bd513e01 = ["since-0a5a0450"]
since-10b30d1b = ["since-bd513e01"]
since-9be6f913 = ["since-10b30d1b"]
since-9d23ec4e = ["since-9be6f913"]
since-12d8f5fe = ["since-9d23ec4e"]
since-e504f394 = ["since-12d8f5fe"]
since-cf19380b = ["since-e504f394"]
since-498c256a = ["since-cf19380b"]
since-1d792261 = ["since-498c256a"]
since-af1d7054 = ["since-1d792261"]
since-a7ed5f22 = ["since-af1d7054"]

[dependencies]
tokio = { version = "1", features = ["full"] }
znode = { path = ".." }
znode-recipes = { path = "../recipes" }
znode-testing = { path = "../testing-server" }
MANIFEST
    cp "$old/Cargo.lock" "$old/writer/Cargo.lock"
    export CARGO_TARGET_DIR=$old/target
    local run=(cargo run --manifest-path "$old/writer/Cargo.toml")
    if [ "$revision" = 19e53ab ]; then
        "${run[@]}" -- "$directory"
    else
        cargo build --locked --manifest-path "$old/Cargo.toml" -p znode-cli
        "${run[@]}" --features "since-$revision" -- "$directory" "$CARGO_TARGET_DIR/debug/znode"
    fi
    rm -f "$directory/znode-server.lock"
    # The server fills a new log with 64 MiB of zeros. The first 4 KiB behind the last record are kept.
    perl -0777 -pi -e 's/\0{4096}\K\0+\z//' "$directory"/version-2/log.*
}

worker() {
    unpack "$1"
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

# In 19e53ab, the tests of the server belong to its package. Here they get one of their own.
separate_server_tests() {
    mkdir "$old/server-tests"
    mv "$old/testing-server/tests" "$old/server-tests/tests"
    cat >"$old/server-tests/Cargo.toml" <<'MANIFEST'
[package]
name = "released-server-tests"
version = "0.1.0"
edition = "2024"
autotests = false

[dependencies]
bytes = { workspace = true }
futures = { workspace = true }
tokio = { workspace = true, features = ["full", "test-util"] }
tracing = { workspace = true }
znode = { workspace = true }
znode-testing = { workspace = true, features = ["program"] }

[[bin]]
name = "znode-server"
path = "../testing-server/src/bin/znode-server/main.rs"

[[test]]
name = "server"
path = "tests/server/main.rs"

[lints]
workspace = true
MANIFEST
}

compile() {
    local revision=$1 third=cli
    unpack "$revision"
    if [ "$revision" = 19e53ab ]; then
        separate_server_tests
        third=server-tests
    fi
    # The old workspace without its libraries. Dependencies on them lead to this checkout. A test of
    # 53683d97 needs a feature of futures that a package which is left out here has enabled.
    {
        printf '[workspace]\nmembers = ["examples", "tests", "%s"]\n' "$third"
        sed -n '/^resolver/,/^\[workspace\.lints/p' "$old/Cargo.toml" | sed -e '$d' \
            -e '/^futures =/s/"std"/"std", "async-await"/' \
            -e '/^znode/s/"=0\.1\.[0-9]*"/"0.1"/' \
            -e "s#path = \"\\.\"#path = \"$ROOT\"#" \
            -e "s#path = \"\\(recipes\\|testing-server[a-z/]*\\)\"#path = \"$ROOT/\\1\"#"
        # Deprecated names must go on working, so warnings about them are no fault.
        printf '[workspace.lints.rust]\nwarnings = "allow"\n'
        # With the profile of this checkout, Cargo can reuse the dependencies that it has checked.
        printf '[profile.dev]\ndebug = false\n'
    } >"$old/Cargo.new"
    mv "$old/Cargo.new" "$old/Cargo.toml"
    cp Cargo.lock "$old/Cargo.lock"
    cargo check --quiet --manifest-path "$old/Cargo.toml" --workspace --all-targets --all-features
    echo "the programs of revision $revision compile"
}

case "${1:-}:$#" in
:0) for revision in "${REVISIONS[@]}"; do compile "$revision"; done ;;
compile:2) compile "$2" ;;
revisions:1) printf '%s\n' "${REVISIONS[@]}" ;;
worker:1) worker "${REVISIONS[-1]}" ;;
worker:2) worker "$2" ;;
write:3) write "$2" "$3" ;;
*)
    sed -n '2,/^[^#]/s/^# \{0,1\}//p' tests/released/programs.sh >&2
    exit 2
    ;;
esac
