#!/usr/bin/env bash
# Stands in for the C compiler and the linker of a system whose programs are compiled, but not run:
# it only creates the file that follows -o.
set -euo pipefail

while [ $# -gt 1 ]; do
    if [ "$1" = -o ]; then
        : >"$2"
        exit
    fi
    shift
done
# The crate cc calls a compiler with -? to find out whether it is Microsoft's.
exit 1
