"""Reads the guides in docs/, for the tests of their examples."""

from __future__ import annotations

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"


def list_pages() -> list[Path]:
    """Returns the guides and the pages of rules, without the directories of generated pages and decisions."""
    return sorted([*DOCS.glob("*.md"), *DOCS.glob("reference/*.md")])


def read_section(page: str, heading: str) -> str:
    """Returns the section of the second level whose heading begins with these words, with its subsections."""
    sections = re.split(r"^## ", (DOCS / page).read_text(), flags=re.MULTILINE)
    [section] = [section for section in sections if section.startswith(heading)]
    return section
