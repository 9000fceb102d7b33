#!/usr/bin/env bash
# Checks that Apache ZooKeeper can load the files of our server, and ours those of Apache ZooKeeper.
#
#   files.sh
#
# Both servers use one data directory in turns. Each must have the same nodes as the previous
# server, with the same Stats and access control lists, and a session must continue (tests/files).
# Then Java's own tools read each file.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. .ci/cargo_test.sh

dir="$(mktemp -d)"
stop() {
    tests/interop/zookeeper.sh stop "$dir" >/dev/null 2>&1 || true
    rm -rf "$dir"
}
trap stop EXIT

lib="$(tests/interop/zookeeper.sh fetch | sed -n 's/^Apache ZooKeeper jars: //p')"
ZNODE_TEST_FILES="$dir" cargo_test --locked -q --test interop data_files:: -- --ignored

# Runs one of the tools, and fails if it reports any problem.
tool() {
    local class="$1" file="$2" out="$dir/tool.out"
    if ! java -XX:TieredStopAtLevel=1 -cp "$lib/*" "org.apache.zookeeper.server.$class" "$file" \
        >"$out" 2>&1 || grep -E 'CRC ERROR|Exception|ERROR|invalid' "$out"; then
        echo "files.sh: $class reports a problem in $file:" >&2
        tail -n 20 "$out" >&2
        return 1
    fi
}

snapshots=0 compressed=0 logs=0
for file in "$dir"/data/version-2/snapshot.*; do
    tool SnapshotFormatter "$file"
    snapshots=$((snapshots + 1))
    case "$file" in *.gz) compressed=$((compressed + 1)) ;; esac
done
for file in "$dir"/data/version-2/log.*; do
    tool persistence.TxnLogToolkit "$file"
    logs=$((logs + 1))
done
if [ "$snapshots" -lt 3 ] || [ "$compressed" -lt 2 ] || [ "$logs" -lt 3 ]; then
    echo "files.sh: there were only $snapshots snapshots, $compressed of them compressed," \
        "and $logs logs to read" >&2
    exit 1
fi
echo "Java's tools have read $snapshots snapshots, $compressed of them compressed, and $logs logs"
