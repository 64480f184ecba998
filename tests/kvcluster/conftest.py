"""A real etcd, shared by the tests of the client and of the load tester."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.helpers.processes import run_etcd


@pytest.fixture(scope="session")
def etcd_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The client URL of a real etcd that runs until the end of the test run. Each test uses keys of its own."""
    with run_etcd(tmp_path_factory.mktemp("etcd"), "--experimental-watch-progress-notify-interval", "200ms") as url:
        yield url
