#!/usr/bin/env bash
# Uses the packages as a new user does, from a project in an empty folder outside the repository.
#
#   installation.sh packed          from packed crates: the README's program and a test, znode, rustdoc
#   installation.sh git             the same from a local git URL, and so from the last commit
#   installation.sh target TRIPLE   from paths: the README's program and a test for another system
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly ROOT=$PWD
readonly LIBRARIES=(znode znode-recipes znode-testing)
readonly PACKAGES=("${LIBRARIES[@]}" znode-testing-macros znode-cli)
VERSION=$(sed -nE 's/^version = "(.*)"$/\1/p' Cargo.toml)
FOLDER=$(mktemp -d)
readonly VERSION FOLDER
trap 'rm -rf "$FOLDER"' EXIT
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$ROOT/target}/installation
export CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0

dead_links() {
    python3 -B "$ROOT/tests/interop/dead_links.py" "$@"
}

# Creates a project with the README's dependencies, its program and a test, and changes into its folder. The
# argument replaces the README's `path = "…"`, in the syntax of sed: \1 is the folder of a package.
enter_project() {
    mkdir -p "$FOLDER/project/tests"
    cd "$FOLDER/project"
    {
        printf '[package]\nname = "new-user"\nedition = "2024"\n\n'
        sed -n '/^\[dependencies\]$/,/^znode-testing /p' "$ROOT/README.md" |
            sed -E "s#path = \"\\.\\./znode([^\"]*)\"#$1#"
    } >Cargo.toml
    cp "$ROOT/tests/readme/lock.rs" "$ROOT/tests/readme/unit_test.rs" tests
    # All other crates have the versions with which the repository is tested.
    cp "$ROOT/Cargo.lock" .
}

# Installs the command with these arguments of `cargo install`, and runs it.
install_command() {
    cargo install --quiet --debug --locked --root "$FOLDER/installed" "$@"
    [ "$("$FOLDER/installed/bin/znode" --version)" = "znode $VERSION" ]
}

check_documentation() {
    local doc=$CARGO_TARGET_DIR/doc page name folders=("${LIBRARIES[@]//-/_}")
    # Cargo documents no development dependencies.
    sed -i '/^\[dev-dependencies\]$/d' Cargo.toml
    rm -rf "$doc"
    RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps "${LIBRARIES[@]/#/--package=}"
    for page in "$ROOT"/docs/*.md; do
        name=$(basename "$page" .md)
        if ! grep -q 'class="docblock"' "$doc/znode/manual/${name//-/_}/index.html"; then
            echo "the documentation lacks the page $name" >&2
            return 1
        fi
    done
    dead_links "${folders[@]/#/$doc/}"
}

from_packed_crates() {
    local package archives=$FOLDER/archives
    cargo package --quiet --locked --allow-dirty --no-verify --target-dir "$archives" "${PACKAGES[@]/#/--package=}"
    # This package has a workspace of its own, so its lock file would need a published client.
    cargo package --quiet --allow-dirty --no-verify --target-dir "$archives" --exclude-lockfile \
        --manifest-path gssapi/Cargo.toml
    for package in "${PACKAGES[@]}" znode-gssapi; do
        # With the times of the archive, Cargo could take new sources for those of the last run.
        tar -x --touch -f "$archives/package/$package-$VERSION.crate" -C "$FOLDER"
    done
    dead_links "$FOLDER"/*/README.md "$FOLDER/znode-testing-$VERSION"/docs/*.md

    mkdir "$FOLDER/.cargo"
    for package in "${PACKAGES[@]}"; do
        echo "patch.crates-io.$package.path = \"$package-$VERSION\""
    done >"$FOLDER/.cargo/config.toml"
    enter_project "version = \"=$VERSION\""
    cargo test --quiet
    check_documentation
    # The packed lock file expects the other packages in a registry.
    cd "$FOLDER/znode-cli-$VERSION"
    cp "$ROOT/Cargo.lock" .
    cargo update --quiet --workspace
    install_command --path .
}

from_git() {
    enter_project "git = \"file://$ROOT\""
    cargo test --quiet
    check_documentation
    install_command --git "file://$ROOT" znode-cli
}

case "${1:-}:$#" in
packed:1) from_packed_crates ;;
git:1) from_git ;;
target:2)
    enter_project "path = \"$ROOT\\1\""
    cargo test --quiet --target "$2"
    ;;
*)
    sed -n '2,/^[^#]/s/^# \{0,1\}//p' tests/interop/installation.sh >&2
    exit 2
    ;;
esac
