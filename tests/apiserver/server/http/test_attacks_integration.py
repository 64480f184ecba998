"""While one client attacks the API server, others are still served. The server is a process of its own and uses TLS.

`python -m tests.fuzz.attacks --only "API server"` measures how long the others wait.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.fuzz.apiserver_attacks import API_SERVER
from tests.fuzz.apiserver_http2_attacks import API_SERVER_OVER_HTTP2
from tests.fuzz.measuring import Target, withstand

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api_server() -> AsyncIterator[Target]:
    """One server for all attacks."""
    async with API_SERVER.start() as target:
        yield target


@pytest.mark.parametrize("name", API_SERVER.attacks)
async def test_an_attack_does_not_stop_other_clients(api_server: Target, name: str) -> None:
    await withstand(api_server, API_SERVER.attacks[name])


@pytest.mark.parametrize("name", API_SERVER_OVER_HTTP2.attacks)
async def test_an_attack_over_http2_does_not_stop_other_clients(api_server: Target, name: str) -> None:
    await withstand(api_server, API_SERVER_OVER_HTTP2.attacks[name])
