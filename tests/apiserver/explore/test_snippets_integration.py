"""The scenarios and the files of accepted alarms in the documents have the keys that `explore` reads."""

from __future__ import annotations

import pytest
import yaml

from apiserver.explore.reporting.accepted import KEYS as ACCEPTED_KEYS
from apiserver.explore.steps import KEYS as STEP_KEYS
from tests.docs.test_snippets import snippets


@pytest.mark.parametrize("text", snippets("yaml"))
def test_a_list_in_a_yaml_snippet_has_steps_or_accepted_alarms(text: str):
    document = next(yaml.safe_load_all(text))
    if isinstance(document, list):
        assert all(item.keys() & STEP_KEYS or tuple(item) == ACCEPTED_KEYS for item in document)
