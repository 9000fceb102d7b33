#!/usr/bin/env bash
# Lets our counters, queues, barriers, parts, nodes, groups and services use the same nodes as
# Curator's and kazoo's, and our counters and locks those of the last release. Each test takes
# five seconds times ZNODE_TEST_SCALE.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. .ci/cargo_test.sh
. tests/interop/venv.sh

make_venv
tests/interop/curator.sh fetch
export ZNODE_TEST_PYTHON="$venv/bin/python"
export ZNODE_TEST_RELEASED

ZNODE_TEST_RELEASED=$(tests/released/programs.sh worker)
cargo_test --locked -q --test interop compatible_recipes:: -- --ignored --nocapture --test-threads=2
