"""Prints each direct dependency of a published package that has a newer incompatible version.

    newer_versions.py MANIFEST…

Fails if a package does not support the newest version of a crate that users must share with it.
"""

import json
import os
import re
import subprocess
import sys
from typing import Any

# Users need the same version of these crates as we do. The value says why.
SHARED = {
    "bytes": "`Bytes` is in the API",
    "futures": "`Stream` is in the API",
    "metrics": "each version has its own global recorder",
    "rustls": "`ClientConfig` is in the API, and each version has its own installed provider",
    "serde": "its traits are in the API",
    "serde_json": "`Value` is in the API",
    "tokio": "its traits are in the API, and each version has its own current runtime",
    "tracing": "each version has its own global subscriber",
}

# A line of `cargo update --verbose` about a crate whose newest version Cargo cannot choose.
BEHIND = re.compile(r"^ *\w+ (\S+) v\S+(?: -> v\S+)? .*\bavailable: v([^\s,)]+)", re.MULTILINE)

# The versions of each crate on which each published package depends directly.
Dependencies = dict[str, dict[str, list[str]]]


def series(version: str) -> tuple[int, ...]:
    """Returns a value that is equal for compatible versions, and greater for later ones."""
    major, minor, patch = (int(part) for part in re.split(r"[-+]", version)[0].split("."))
    if major > 0:
        return (major, 0, 0)
    return (0, minor, 0) if minor > 0 else (0, 0, patch)


def newest_versions(report: str) -> dict[str, str]:
    """Returns the newest version of each crate that a report of `cargo update` names as behind."""
    found = sorted(BEHIND.findall(report), key=lambda pair: series(pair[1]))
    return dict(found)


def direct_dependencies(metadata: dict[str, Any]) -> Dependencies:
    """Returns the dependencies in the output of `cargo metadata` that reach users."""
    packages = {package["id"]: package for package in metadata["packages"]}
    found: Dependencies = {}
    for node in metadata["resolve"]["nodes"]:
        package = packages[node["id"]]
        if node["id"] not in metadata["workspace_members"] or package["publish"] == []:
            continue

        crates = found.setdefault(package["name"], {})
        for edge in node["deps"]:
            if any(kind["kind"] != "dev" for kind in edge["dep_kinds"]):
                dependency = packages[edge["pkg"]]
                crates.setdefault(dependency["name"], []).append(dependency["version"])
    return found


def compare(dependencies: Dependencies, newest: dict[str, str]) -> tuple[list[str], bool]:
    """Returns a line for each dependency that is behind, and whether one of them is shared."""
    lines = []
    has_failed = False
    for package, crates in sorted(dependencies.items()):
        for name, versions in sorted(crates.items()):
            if name not in newest:
                continue
            is_supported = series(newest[name]) <= max(map(series, versions))
            for version in versions:
                if series(version) >= series(newest[name]):
                    continue

                line = f"{package} uses {name} {version}; the newest version is {newest[name]}"
                if is_supported:
                    line += ", which it supports, too"
                elif name in SHARED:
                    line = f"error: {line}; support it, because {SHARED[name]}"
                    has_failed = True
                lines.append(line)
    return lines, has_failed


def cargo(manifest: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of Cargo, which may also name versions that need a newer compiler."""
    variables = {"CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS": "allow", "CARGO_TERM_COLOR": "never"}
    command = ["cargo", *arguments, "--manifest-path", manifest]
    result = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        sys.exit(f"{' '.join(command)} has failed:\n{result.stderr}")
    return result


def main(manifests: list[str]) -> int:
    """Prints the dependencies that are behind, and returns the exit code."""
    dependencies: Dependencies = {}
    report = ""
    for manifest in manifests:
        metadata = cargo(manifest, "metadata", "--format-version=1", "--all-features")
        dependencies |= direct_dependencies(json.loads(metadata.stdout))
        report += cargo(manifest, "update", "--dry-run", "--verbose").stderr

    # The client keeps an older version of `metrics`, so at least that one is behind.
    newest = newest_versions(report)
    if not newest:
        sys.exit(f"cannot find any newer version in the report of `cargo update`:\n{report}")

    lines, has_failed = compare(dependencies, newest)
    print("\n".join(lines))
    return 1 if has_failed else 0


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.exit(main(sys.argv[1:]))
