"""Writes the generated pages. With --check, it changes nothing, and fails if the committed pages differ."""

from __future__ import annotations

import argparse
import sys
import tomllib
from pathlib import Path

from tools.reference import commands, fixtures, tolerances
from tools.reference.pages import Guides, TableError, find_differences, write_pages

DOCS = Path(__file__).resolve().parents[2] / "docs"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    is_check = parser.parse_args().check

    tasks = tomllib.loads(Path(__file__).with_name("tasks.toml").read_text(encoding="utf-8"))
    guides = Guides(DOCS)
    try:
        pages = commands.build_pages(tasks["commands"], guides) | fixtures.build_pages(tasks, guides)
        pages |= tolerances.build_pages()
        guides.check()
    except TableError as error:
        print(f"{error}\nCorrect tools/reference/tasks.toml, and then run `make reference`.", file=sys.stderr)
        return 1

    if not is_check:
        write_pages(DOCS, pages)
    if differences := find_differences(DOCS, pages):
        print(*differences, "Run `make reference`, and commit the result.", sep="\n", file=sys.stderr)
        return 1
    print(f"The {len(pages)} generated pages are up to date.")
    return 0


sys.exit(main())
