#!/usr/bin/env bash
# Lets clients with our recipes, Curator's and kazoo's contend for the same locks. Each test takes
# ten seconds times ZNODE_TEST_SCALE. Then compares the holders with those that `znode holders` names.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. .ci/cargo_test.sh
. tests/interop/venv.sh

make_venv
tests/interop/curator.sh fetch
ZNODE_TEST_PYTHON="$venv/bin/python" \
    cargo_test --locked -q --test interop compatible_locks:: -- --ignored --nocapture --test-threads=1
ZNODE_TEST_PYTHON="$venv/bin/python" \
    cargo_test --locked -q --test program other_holders -- --ignored --test-threads=1
