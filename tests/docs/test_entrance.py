"""The pages that a new user reads first stay short, and lead to all others. Words are counted as by `wc -w`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]


def count_words(page: Path) -> int:
    return len(page.read_text().split())


def list_tutorials() -> list[str]:
    navigation = yaml.safe_load((ROOT / "mkdocs.yml").read_text())["nav"]
    [tutorials] = [section["Tutorials"] for section in navigation if "Tutorials" in section]
    return [*tutorials, "load.md"]  # the navigation lists this one among the experimental features


def test_the_readme_has_at_most_700_words():
    assert count_words(ROOT / "README.md") <= 700


def test_the_index_has_three_entrances_and_at_most_20_links():
    index = (ROOT / "docs/index.md").read_text()
    assert len(re.findall(r"^## ", index, re.M)) == 3
    assert index.count("](") <= 20


@pytest.mark.parametrize("page", list_tutorials())
def test_a_tutorial_has_at_most_1200_words(page: str):
    assert count_words(ROOT / "docs" / page) <= 1200


def find_linked_pages(page: Path) -> set[Path]:
    targets = re.findall(r"\]\(([^)#:]+\.md)[)#]", page.read_text())
    return {(page.parent / target).resolve() for target in targets}


def test_every_page_is_at_most_two_links_from_the_index():
    """A reader of a checkout has no navigation. To pass this test, add a new page to docs/all-pages.md."""
    index = ROOT / "docs/index.md"
    reached = {index}
    for page in find_linked_pages(index):
        reached |= {page, *find_linked_pages(page)}
    assert sorted(page.name for page in (ROOT / "docs").glob("*.md") if page not in reached) == []
