"""docs/compatibility.md is up to date: each resource, verb, subresource and option is tried on the API server."""

from __future__ import annotations

import pytest

from tests.compatibility.page import NO, read_page, render, render_gates


@pytest.mark.integration
async def test_the_page_is_up_to_date():
    assert await render() == read_page(), "run `make compatibility` and check the changes"


def test_the_tables_of_gates_are_up_to_date():
    assert render_gates() == read_page("gates"), "run `make compatibility` and check the changes"


def test_unsupported_features_have_a_reason():
    unsupported = [line for line in read_page().splitlines() if f"{NO} |" in line or "partly" in line]
    assert [line for line in unsupported if "(" not in line] == []
