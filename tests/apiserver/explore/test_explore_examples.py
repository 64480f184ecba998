"""The tests of the examples that use `explore` pass when a reader runs them."""

from __future__ import annotations

import pytest

from tests.docs.test_docs_examples import NEED_EXPLORE, run_examples

pytestmark = pytest.mark.integration


@pytest.mark.timeout(900)
def test_the_examples_pass():
    run_examples(*NEED_EXPLORE)


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_the_slow_examples_pass():
    run_examples("-m", "slow")
