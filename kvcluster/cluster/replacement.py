"""Replaces a lost member: removes it, adds a learner at its address, and promotes the learner once it has caught up.

    remove_member_at ──▶ add_learner ──▶ the caller starts the process ──▶ promote
    if the leader changes or a response is lost, the call is retried

Every function retries its call until it succeeds, unless it lacks the permission; limit the time with asyncio.timeout.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.cluster.status.members import AUTH_ERRORS
from kvcluster.errors import (
    MemberNotFoundError,
    MemberNotLearnerError,
    PeerUrlExistsError,
    TooManyLearnersError,
)
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched

if TYPE_CHECKING:
    from kvcluster.client import MemberInfo, UnaryCalls

BACKOFF_S = 0.03
"""Less than a default tick (100 ms), so that the next step follows as soon as the cluster allows it."""


async def _back_off(error: Exception) -> None:
    """Waits before the next attempt. Raises the error if it is a lack of permission, which a retry cannot fix."""
    if isinstance(error, AUTH_ERRORS):
        raise error
    await unpatched.sleep(BACKOFF_S)


async def find_member(client: UnaryCalls, peer_url: str) -> MemberInfo | None:
    """Returns the member with that peer URL, or None."""
    while True:
        try:
            return next((member for member in await client.members() if peer_url in member.peer_urls), None)
        except STORE_ERRORS as error:
            await _back_off(error)


async def remove_member_at(client: UnaryCalls, peer_url: str) -> None:
    """Removes the member with that peer URL, if there is one."""
    while (member := await find_member(client, peer_url)) is not None:
        try:
            await client.member_remove(member.id)
        except MemberNotFoundError:
            return
        except STORE_ERRORS as error:
            await _back_off(error)


async def add_learner(client: UnaryCalls, peer_url: str) -> int:
    """Adds a learner with that peer URL; returns its id. Raises TooManyLearnersError."""
    while True:
        try:
            return (await client.member_add([peer_url], is_learner=True)).id
        except PeerUrlExistsError:  # an earlier call succeeded, and its response was lost
            if (member := await find_member(client, peer_url)) is not None:
                return member.id
        except TooManyLearnersError:
            raise
        except STORE_ERRORS as error:
            await _back_off(error)


async def promote(client: UnaryCalls, id: int) -> None:
    """Promotes the learner to a voter once it has caught up with the leader."""
    while True:
        try:
            await client.member_promote(id)
            return
        except MemberNotLearnerError:
            return
        except STORE_ERRORS as error:
            await _back_off(error)
