"""etcd-io/etcd#9921: a client waits for a lock for longer than the TTL of its lease, and takes the response for the lock.

Each test finds the bug of a faulty client, and passes with its corrected twin.
"""

from __future__ import annotations

from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor

import etcd3gw
import pytest
from etcd3gw.exceptions import InternalServerError

from kvcluster import Cluster
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.etcd(time="manual")


class Contender:
    """The faulty client. It does not renew its lease while it waits, and trusts the response."""

    def __init__(self, etcd: Cluster, path: str, ttl_s: int = 5) -> None:
        self.client = etcd3gw.client(etcd.host, etcd.port, timeout=WAIT_S)
        self.path = path
        self.lease = self.client.lease(ttl=ttl_s)

    def acquire(self) -> None:
        self.client.post(
            self.client.get_url(self.path), json={"name": b64encode(b"job").decode(), "lease": self.lease.id}
        )

    def every_second(self) -> None:
        """Runs while `acquire` waits."""


class RenewingContender(Contender):
    """The corrected twin."""

    def every_second(self) -> None:
        self.lease.refresh()


def check_a_long_wait(etcd: Cluster, kind: type[Contender], path: str) -> None:
    """The holder leaves after 10 s. When `acquire` of the waiter has returned, the waiter must have the only key."""
    holder, waiter = kind(etcd, path, ttl_s=20), kind(etcd, path)
    holder.acquire()
    events, cancel = holder.client.watch_prefix("job/", start_revision=3)
    with ThreadPoolExecutor() as threads:
        acquired = threads.submit(waiter.acquire)
        next(events)  # the waiter is in the queue
        cancel()
        for _ in range(10):
            etcd.advance(seconds=1)
            waiter.every_second()
        holder.lease.revoke()
        acquired.result()
    assert etcd.keys("job/") == [f"job/{waiter.lease.id:x}"], "the waiter works without a key"


@pytest.mark.parametrize("path", integration_after(1, ["/lock/lock", "/election/campaign"]))
def test_a_waiter_that_renews_its_lease_gets_its_turn(etcd: Cluster, path: str) -> None:
    check_a_long_wait(etcd, RenewingContender, path)


def test_a_waiter_that_does_not_renew_its_lease_gets_no_lock(etcd: Cluster) -> None:
    with pytest.raises(InternalServerError) as raised:
        check_a_long_wait(etcd, Contender, "/lock/lock")
    assert "mutex: session is expired" in raised.value.detail_text


def test_a_candidate_that_does_not_renew_its_lease_believes_that_it_leads(etcd: Cluster) -> None:
    """etcd has since added a check to Lock, but Campaign still succeeds as in the report."""
    with pytest.raises(AssertionError, match="the waiter works without a key"):
        check_a_long_wait(etcd, Contender, "/election/campaign")
