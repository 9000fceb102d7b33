# shellcheck shell=bash
# The test command of all steps, and of the scripts that they call.

# Runs `cargo test` with these arguments. Also fails if no test has passed, or if a filter or a
# `--skip` after `--` matches no test: Cargo accepts both, so a move or a rename would go unnoticed.
# After `--`, write other options with their values as one word: `--test-threads=1`.
cargo_test() (
    set -o pipefail
    selection=()
    for argument in "$@"; do
        [ "$argument" != -- ] || break
        selection+=("$argument")
    done

    names=
    for argument in "${@:${#selection[@]}+2}"; do
        filter=${argument#--skip=}
        [[ $filter != -* ]] || continue
        [ -n "$names" ] || names=$(cargo test "${selection[@]}" -- --list) || exit
        if ! grep -qF -- "$filter" <<<"$names"; then
            echo "the filter '$filter' matches no test: cargo test $*" >&2
            exit 1
        fi
    done

    output=$(mktemp)
    trap 'rm -f "$output"' EXIT
    cargo test "$@" | tee "$output" || exit
    if ! grep -qE 'test result: .* [1-9][0-9]* passed' "$output"; then
        echo "no test has run: cargo test $*" >&2
        exit 1
    fi
)
