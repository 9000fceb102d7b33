"""Checks that `newer_versions` fails only for an unsupported version of a shared crate."""

import unittest

from newer_versions import compare, direct_dependencies, newest_versions


class NewerVersions(unittest.TestCase):
    def test_newest_versions_are_read_from_cargos_report(self) -> None:
        report = """
    Updating crates.io index
   Unchanged metrics v0.24.6 (available: v0.25.1)
    Updating base64 v0.23.0 -> v0.23.1 (available: v0.24.0, requires Rust 1.99)
    Updating bytes v1.12.0 -> v1.12.1
"""
        self.assertEqual(newest_versions(report), {"metrics": "0.25.1", "base64": "0.24.0"})

    def test_unsupported_version_of_a_shared_crate_fails(self) -> None:
        lines, has_failed = compare({"znode": {"metrics": ["0.24.6"]}}, {"metrics": "0.25.1"})
        self.assertTrue(has_failed)
        self.assertIn("znode uses metrics 0.24.6; the newest version is 0.25.1", lines[0])

    def test_other_newer_versions_are_only_printed(self) -> None:
        crates = {"metrics": ["0.24.6", "0.25.1"], "base64": ["0.23.1"], "tokio": ["1.54.0"]}
        newest = {"metrics": "0.25.1", "base64": "0.24.0", "tokio": "1.55.0", "syn": "4.0.0"}
        expected = [
            "znode uses base64 0.23.1; the newest version is 0.24.0",
            "znode uses metrics 0.24.6; the newest version is 0.25.1, which it supports, too",
        ]
        self.assertEqual(compare({"znode": crates}, newest), (expected, False))

    def test_dependencies_of_tests_and_of_unpublished_packages_do_not_count(self) -> None:
        def package(name: str, publish: list[str] | None = None) -> dict[str, object]:
            return {"id": name, "name": name, "version": "1.0.0", "publish": publish}

        def edge(name: str, kind: str | None = None) -> dict[str, object]:
            return {"pkg": name, "dep_kinds": [{"kind": kind}]}

        nodes = [
            {"id": "znode", "deps": [edge("bytes"), edge("proptest", "dev")]},
            {"id": "tests", "deps": [edge("proptest")]},
            {"id": "proptest", "deps": [edge("bytes")]},
        ]
        packages = [package("znode"), package("tests", []), package("bytes"), package("proptest")]
        members = ["znode", "tests"]
        metadata = {"packages": packages, "workspace_members": members, "resolve": {"nodes": nodes}}
        self.assertEqual(direct_dependencies(metadata), {"znode": {"bytes": ["1.0.0"]}})


if __name__ == "__main__":
    unittest.main()
