"""While one client attacks a server process, another client still gets responses.

`python -m tests.fuzz.attacks` measures how long the other client waits.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.fuzz.measuring import Target, withstand
from tests.fuzz.store_attacks import STORE, STORE_WITH_USERS

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def store() -> AsyncIterator[Target]:
    """One server process, which has to survive all attacks."""
    async with STORE.start() as target:
        yield target


@pytest.mark.parametrize("name", STORE.attacks)
async def test_attack_does_not_stop_other_clients(store: Target, name: str) -> None:
    await withstand(store, STORE.attacks[name])


@pytest.mark.parametrize("name", STORE_WITH_USERS.attacks)
async def test_attack_on_a_server_with_users_does_not_stop_others(name: str) -> None:
    async with STORE_WITH_USERS.start() as target:
        await withstand(target, STORE_WITH_USERS.attacks[name])
