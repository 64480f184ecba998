"""Each entry of Kubernetes' release notes that we got wrong has a test, or is a documented difference.

release_notes.tsv has a row for each entry that clients can notice, in our own words. It covers 1.35.0, 1.36.0 and 1.37.0, and
the patches 1.35.5, 1.36.2 and 1.37.1 to 1.37.3. It lacks the urgent entries of 1.35 and 1.36, and the last cleanups of 1.37.0.
Where a note and Kubernetes' code disagree, the code is right. "ran" names the releases that were run.
A row has one of these states:

    right           we behaved so when the row was checked; with "read", that may only mean that the code exists
    fixed           the last column names the test
    differs         the last column names the document: versions.md lists the pull request, or compatibility.md the gate
    older bug       the release fixed a harmless bug, which our older versions lack
    not applicable  the feature is off by default, or clients cannot reach it here
    unchecked       nobody has established what we do
"""

from __future__ import annotations

import csv
import re
from pathlib import Path

from apiserver.features.feature_set import RELEASES

ROOT = Path(__file__).parents[3]
ROWS = list(csv.DictReader(Path(__file__).with_name("release_notes.tsv").read_text().splitlines(), delimiter="\t"))
END = "test or document"


def rows_with(state: str) -> list[dict[str, str]]:
    return [row for row in ROWS if row["state"] == state]


def test_each_row_has_a_known_state():
    assert {row["state"] for row in ROWS} <= {"right", "fixed", "differs", "older bug", "not applicable", "unchecked"}
    assert {row[END] for row in rows_with("differs")} <= {"docs/versions.md", "docs/compatibility.md"}


def test_each_version_after_the_oldest_has_rows():
    assert {row["version"][:4] for row in ROWS} == set(list(RELEASES)[1:])


def test_each_fixed_row_names_a_test_that_exists():
    for row in rows_with("fixed"):
        path, _, name = row[END].partition("::")
        assert name.startswith("test_") and f"def {name}(" in (ROOT / path).read_text(), row


def test_the_documented_differences_are_those_of_the_table():
    page = (ROOT / "docs/versions.md").read_text()
    section = page.partition("## Differences from the release notes\n")[2].partition("\n## ")[0]
    expected = {row["PR"].split()[0] for row in rows_with("differs") if row[END] == "docs/versions.md"}
    assert set(re.findall(r"#(\d+)", section)) == expected


def test_a_difference_of_a_gate_is_listed_as_missing():
    first_cells = re.findall(r"^\| (`.*?) \|", (ROOT / "docs/compatibility.md").read_text(), re.MULTILINE)
    missing = set(re.findall(r"`(\w+)`", " ".join(first_cells)))
    assert {row["gate"] for row in rows_with("differs") if row[END] == "docs/compatibility.md"} <= missing
