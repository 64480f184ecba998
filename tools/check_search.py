"""Checks that the search of the documentation site finds the right page for each example query.

    make docs
    python -m tools.check_search             the queries of tools/search_queries.txt; `make lint` runs this
    python -m tools.check_search "QUERY"     shows the first results of any query

The search is the site's own code, which Node runs on the index of the built site. If a query misses, give the page a heading
in the words of the query, or write the section that is missing. A word in a heading counts a thousand times as much as a
word in the text.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

from tools.host_node import NoNodeError, find_node

ROOT = Path(__file__).resolve().parents[1]
SITE = ROOT / "build/site"
QUERIES = ROOT / "tools/search_queries.txt"
FIRST_RESULTS = 3
"""About as many results as the search box shows without scrolling."""


def read_queries() -> dict[str, list[str]]:
    """Returns the pages that answer each query, such as {"helm chart": ["run-operator.md"]}."""
    expected_pages = {}
    for line in QUERIES.read_text().splitlines():
        if line and not line.startswith("#"):
            query, _, pages = line.rpartition(": ")
            expected_pages[query] = pages.split()
    return expected_pages


def search(queries: list[str]) -> dict[str, list[str]]:
    """Returns the first pages that the site shows for each query, as paths below docs/."""
    command = ["node", str(ROOT / "tools/search_site.js"), str(SITE), *queries]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
    found_pages = {}
    for query, locations in json.loads(output).items():
        found_pages[query] = [location.partition(".html")[0] + ".md" for location in locations[:FIRST_RESULTS]]
    return found_pages


def main(own_queries: list[str]) -> int:
    try:
        find_node()
    except NoNodeError as error:
        print(f"The search of the site was not checked. {error}")
        return 1 if own_queries or os.environ.get("STRICT_INSTALL") else 0  # CI sets that variable

    if own_queries:
        for query, pages in search(own_queries).items():
            print(f"{query}: {' '.join(pages)}")
        return 0

    expected_pages = read_queries()
    misses = 0
    for query, pages in search(list(expected_pages)).items():
        if set(pages).isdisjoint(expected_pages[query]):
            misses += 1
            print(f'"{query}" finds {", ".join(pages) or "nothing"}, but not {" or ".join(expected_pages[query])}')
    print(f"{len(expected_pages) - misses} of {len(expected_pages)} queries find their page.")
    return 1 if misses else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
