"""A hook of MkDocs that builds the site's navigation from docs/all-pages.md, so that the two cannot differ.

    ## Guides                            a tab of the site
    ### Load tests                       a section of that tab's sidebar
    - [Your first load test](bench.md)   a page, which the sidebar shows with the text of this link

To add a page to the navigation or to move it, edit docs/all-pages.md. `make docs` fails for a page that is missing there.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from mkdocs.config.defaults import MkDocsConfig

Navigation: TypeAlias = "list[dict[str, str | Navigation]]"
"""The format of `nav` in mkdocs.yml: an item is a page as {title: path}, or a section as {title: items}."""

OVERVIEW = "all-pages.md"
PAGE_LINK = re.compile(r"\[([^]]+)\]\(([^)#:]+\.md)\)")
"""A link to a whole page of the site. A link to a heading or to another site is only a cross-reference."""


def as_title(markdown: str) -> str:
    """MkDocs shows a title as plain text, so the marks of code would be visible."""
    return markdown.replace("`", "")


def build_navigation(overview: str) -> Navigation:
    """Returns the navigation for the text of docs/all-pages.md."""
    navigation: Navigation = [{"Home": [{"kvcluster": "index.md"}, {"All pages": OVERVIEW}]}]
    group = navigation
    section = navigation
    for line in overview.splitlines():
        if line.startswith("## "):
            group = []
            section = group
            navigation.append({line.removeprefix("## "): group})
        elif line.startswith("### "):
            section = []
            group.append({as_title(line.removeprefix("### ")): section})
        else:
            section.extend({as_title(text): path} for text, path in PAGE_LINK.findall(line))
    return navigation


def on_config(config: MkDocsConfig) -> None:
    """Sets the navigation. MkDocs calls this function before each build."""
    config.nav = build_navigation((Path(config.docs_dir) / OVERVIEW).read_text(encoding="utf-8"))
