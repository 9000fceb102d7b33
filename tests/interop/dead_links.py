"""Fails if pages have links to files or anchors that do not exist. Links to other hosts are not followed.

    dead_links.py PATH...

A path is a Markdown file, or a folder of HTML files that rustdoc has written.
"""

import functools
import html
import re
import sys
from pathlib import Path
from urllib.parse import unquote, urlsplit

# Implementations for all types show the documentation of other crates, with their relative links.
FOREIGN = '<h2 id="blanket-implementations"'


def links(page: Path) -> list[str]:
    text = page.read_text(encoding="utf-8")
    if page.suffix == ".md":
        return re.findall(r"\]\(([^)]+)\)", "".join(text.split("```")[::2]))
    found = re.findall(r'<(?:a|img)\b[^>]*? (?:href|src)="([^"]*)"', text.split(FOREIGN)[0])
    return [html.unescape(link) for link in found]


@functools.cache
def anchors(page: Path) -> set[str]:
    text = page.read_text(encoding="utf-8")
    # For an item in a private module, rustdoc writes a page that forwards to the public name.
    if forward := re.search(r'http-equiv="refresh" content="0;URL=([^"]*)"', text):
        return anchors((page.parent / forward[1]).resolve())
    found = re.findall(r' id="([^"]*)"', text)
    return {unquote(html.unescape(anchor)) for anchor in found}


def is_dead(page: Path, link: str) -> bool:
    parts = urlsplit(link)
    if parts.scheme:
        # rustdoc leaves a path such as `crate::manual` as it is if it cannot resolve it.
        return parts.scheme not in ("http", "https", "data")
    target = (page.parent / unquote(parts.path)).resolve() if parts.path else page
    if not target.is_file():
        return True
    # A script of rustdoc finds the lines of source files.
    if not parts.fragment or target.suffix != ".html" or target.name.endswith(".rs.html"):
        return False
    return unquote(parts.fragment) not in anchors(target)


def main(paths: list[Path]) -> int:
    pages = []
    for path in paths:
        found = [path] if path.is_file() else sorted(path.rglob("*.html"))
        if not found:
            print(f"{path} has no pages", file=sys.stderr)
            return 1
        pages += found
    all_links = [(page, link) for page in pages for link in links(page)]
    dead = [(page, link) for page, link in all_links if is_dead(page, link)]
    for page, link in dead:
        print(f"{page} links to {link}", file=sys.stderr)
    print(f"{len(pages)} pages have {len(all_links)} links, of which {len(dead)} are dead")
    return 1 if dead or not all_links else 0


if __name__ == "__main__":
    sys.exit(main([Path(argument) for argument in sys.argv[1:]]))
