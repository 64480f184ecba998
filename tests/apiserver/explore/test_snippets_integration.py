"""The scenarios and the files of accepted alarms in the documents have the keys that `explore` reads."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from apiserver.explore.reporting.accepted import KEYS as ACCEPTED_KEYS
from apiserver.explore.steps import KEYS as STEP_KEYS
from apiserver.explore.tolerances import TOLERANCES
from tests.docs.test_snippets import snippets


@pytest.mark.parametrize("text", snippets("yaml"))
def test_a_list_in_a_yaml_snippet_has_steps_or_accepted_alarms(text: str):
    document = next(yaml.safe_load_all(text))
    if isinstance(document, list):
        assert all(item.keys() & STEP_KEYS or tuple(item) == ACCEPTED_KEYS for item in document)


def test_the_reference_has_each_tolerance():
    page = (Path(__file__).parents[3] / "docs/explore-tolerances.md").read_text()
    ignored, warnings = " ".join(page.split()).split("### Differences that are warnings")
    for tolerance in TOLERANCES.values():
        entries = {"ignore": ignored, "warn": warnings}[tolerance.effect.value]
        assert f"**`{tolerance.id}`** - Condition: {tolerance.condition} - Reason: {tolerance.reason} - " in entries
