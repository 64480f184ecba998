"""The pages that a new user reads first stay short. Words are counted as by `wc -w`, code included."""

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
