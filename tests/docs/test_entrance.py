"""The pages that a new user reads first stay short, and lead to all others. Words are counted as by `wc -w`."""

from __future__ import annotations

import re
from pathlib import Path

import yaml

from tests.helpers.guides import list_pages
from tools.docs_navigation import Navigation, build_navigation

ROOT = Path(__file__).resolve().parents[2]
OVERVIEW = (ROOT / "docs/all-pages.md").read_text()


def count_words(page: Path) -> int:
    """Leaves out the figures that the benchmarks write."""
    return len(re.sub(r"<!-- speed: begin -->.*<!-- speed: end -->", "", page.read_text(), flags=re.S).split())


def test_the_readme_has_at_most_850_words():
    assert count_words(ROOT / "README.md") <= 850


def test_the_front_page_shows_the_test_of_the_readme():
    [test] = re.findall(r"^```python\n.*?^```", (ROOT / "README.md").read_text(), re.M | re.S)
    assert test in (ROOT / "docs/index.md").read_text()


def find_linked_pages(page: Path) -> set[Path]:
    targets = re.findall(r"\]\(([^)#:]+\.md)[)#]", page.read_text())
    return {(page.parent / target).resolve() for target in targets}


def test_every_page_is_at_most_two_links_from_the_index():
    """A reader of a checkout has no navigation. To pass this test, add a new page to docs/all-pages.md."""
    index = ROOT / "docs/index.md"
    reached = {index}
    for page in find_linked_pages(index):
        reached |= {page, *find_linked_pages(page)}
    assert sorted(page.name for page in list_pages() if page not in reached) == []


def test_the_index_links_to_the_members_of_kube():
    assert ROOT / "docs/fixtures/kube.md" in find_linked_pages(ROOT / "docs/index.md")


def test_headings_become_sections_of_the_navigation_and_links_become_pages():
    overview = """
## Tests
- [Limits](limits.md), also
  [of etcd](limits-etcd.md). See [a heading](faults.md#errors) and [another site](https://example.com/a.md).
### Pods
- [The rule `run`](pod-rules.md)
## The store
- [Tutorial](store.md)
"""
    assert build_navigation(overview) == [
        {"Home": [{"kvcluster": "index.md"}, {"All pages": "all-pages.md"}]},
        {
            "Tests": [
                {"Limits": "limits.md"},
                {"of etcd": "limits-etcd.md"},
                {"Pods": [{"The rule run": "pod-rules.md"}]},
            ]
        },
        {"The store": [{"Tutorial": "store.md"}]},
    ]


def test_the_site_has_no_navigation_besides_that_of_all_pages():
    config = yaml.safe_load((ROOT / "mkdocs.yml").read_text())
    assert "nav" not in config
    assert "tools/docs_navigation.py" in config["hooks"]


def list_sections(items: Navigation) -> list[Navigation]:
    """Returns a list of the navigation, and all lists inside it."""
    sections = [items]
    for item in items:
        [children] = item.values()
        if isinstance(children, list):
            sections += list_sections(children)
    return sections


def test_the_navigation_has_each_guide_once():
    sections = list_sections(build_navigation(OVERVIEW))
    pages = [page for section in sections for item in section for page in item.values() if isinstance(page, str)]
    docs = ROOT / "docs"
    guides = [*list_pages(), *docs.glob("api/*.md"), docs / "decisions/index.md"]
    assert sorted(pages) == sorted(guide.relative_to(docs).as_posix() for guide in guides)
