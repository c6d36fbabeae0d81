#!/usr/bin/env python3
"""Renders the manual with mdBook: packaging/manual/build.py OUTPUT [SOURCE_URL]

docs/README.md lists the pages. Links to other files of the repository lead to SOURCE_URL, or into
this checkout without one.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CONTENTS = ROOT / "docs/README.md"
PICTURES = ROOT / "docs/pictures"
# The file of a relative link, without its anchor.
LINK = re.compile(r"(?<=\]\()(?![a-z]+:)[^)#\s]+")
TEST_DIRECTIVE = re.compile(r"^<!-- test:.*?-->\n", re.DOTALL | re.MULTILINE)


def listed_pages() -> list[Path]:
    links = LINK.findall(CONTENTS.read_text())
    return [(CONTENTS.parent / link).resolve() for link in links]


def place_in_book(file: Path) -> Path:
    """Returns the path of a page or picture, relative to the top of the book."""
    if file == ROOT / "README.md":
        return Path("index.md")
    if file == CONTENTS:
        return Path("contents.md")
    if file.is_relative_to(CONTENTS.parent):
        return file.relative_to(CONTENTS.parent)
    return Path(file.name.lower())


def convert(page: Path, pages: list[Path], source_url: str) -> str:
    """Returns the text of a page, with links that work in the book."""

    def link_in_book(link: re.Match[str]) -> str:
        target = (page.parent / link[0]).resolve(strict=True)
        if target in pages or target.parent == PICTURES:
            return os.path.relpath(place_in_book(target), place_in_book(page).parent)
        return f"{source_url}/{target.relative_to(ROOT)}"

    text = TEST_DIRECTIVE.sub("", page.read_text())
    return LINK.sub(link_in_book, text)


def write_book(book: Path, source_url: str) -> None:
    sources = book / "src"
    shutil.copytree(PICTURES, sources / place_in_book(PICTURES))
    for name in ("book.toml", "tables.css"):
        shutil.copy(Path(__file__).with_name(name), book)

    pages = [*listed_pages(), CONTENTS]
    for page in pages:
        file = sources / place_in_book(page)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(convert(page, pages, source_url))

    contents = place_in_book(CONTENTS)
    summary = (sources / contents).read_text()
    (sources / "SUMMARY.md").write_text(f"{summary}\n---\n\n[All pages]({contents})\n")


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    output = Path(sys.argv[1]).resolve()
    source_url = sys.argv[2] if len(sys.argv) == 3 else ROOT.as_uri()

    # mdBook empties its output directory.
    if output.exists() and any(output.iterdir()) and not (output / "toc.html").exists():
        sys.exit(f"{output} has other files than a rendered manual; name another directory")

    with tempfile.TemporaryDirectory() as book:
        write_book(Path(book), source_url)
        command = ["mdbook", "build", book, "--dest-dir", str(output)]
        result = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)

    # A warning means that text is lost, such as a <word> that passes for an HTML tag.
    if result.returncode != 0 or "WARN" in result.stderr:
        sys.exit(result.stderr)
    print(output / "index.html")


if __name__ == "__main__":
    main()
