#!/usr/bin/env bash
# Opens the timeline of a failed simulation in a headless browser, and checks what it shows.
#
#   timeline.sh [PICTURE]
#
# Requires Chromium and its driver, which are Debian's packages `chromium` and `chromium-driver`. With
# the name of a file, also saves a picture of the page as PNG.

set -euo pipefail
picture="${1:+$(realpath "$1")}"
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. .ci/cargo_test.sh

for program in chromium chromedriver; do
    if ! command -v "$program" >/dev/null; then
        echo "$program is missing: apt-get install chromium chromium-driver" >&2
        exit 1
    fi
done

dir="$(mktemp -d)"
trap 'rm -rf "$dir"' EXIT
test=timeline::timeline_page_of_a_failed_run_shows_two_lock_holders
ZNODE_SIMULATION_TIMELINE="$dir" \
    cargo_test --locked -q --test simulation -- --exact "$test"
python3 tests/interop/timeline.py "$dir/${test//:/-}-seed-1.html" ${picture:+"$picture"}
