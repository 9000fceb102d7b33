#!/usr/bin/env bash
# Lets our counters, queues, barriers, parts, nodes, groups and services use the same nodes as
# Curator's and kazoo's, and our counters and locks those of the newest release. Each test takes
# SECONDS seconds.
#
#   compatible_recipes.sh SECONDS

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/interop/venv.sh

make_venv
tests/interop/curator.sh fetch
ZNODE_TEST_RELEASED=$(tests/released/programs.sh worker)
export ZNODE_TEST_RELEASED
ZNODE_TEST_SECONDS="${1:?compatible_recipes.sh SECONDS}" ZNODE_TEST_PYTHON="$venv/bin/python" \
    cargo test --locked -q --test interop compatible_recipes:: -- --ignored --nocapture --test-threads=2
