"""The section of `etcd` in the report of a failed test."""

import asyncio
import json
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from kvcluster import Cluster
from kvcluster.apply.outcomes import MAX_OUTCOMES
from kvcluster.errors import CompactedError, LeaseNotFoundError
from kvcluster.harness.failures import Failure
from kvcluster.testing.etcd_report import describe_etcd

SECRET = "hunter2"


@pytest.fixture
def store() -> Iterator[Cluster]:
    with Cluster(time="manual") as cluster:
        yield cluster


def report(store: Cluster, message: str = "", *, is_verbose: bool = False) -> str:
    return describe_etcd(store, Failure(AssertionError(message), is_verbose=is_verbose))


def encode(text: str) -> str:
    return b64encode(text.encode()).decode()


def post(url: str, path: str, **request: Any) -> None:
    try:
        with urlopen(f"{url}/v3/{path}", json.dumps(request).encode()) as response:
            response.read()
    except HTTPError as error:
        error.close()


def run_client(store: Cluster, transport: str, scenario: Callable[[Any], Awaitable[None]]) -> None:
    async def run() -> None:
        async with store.aio.client() as client:
            await scenario(client)

    if transport == "embedded":  # in the cluster's own loop, a client has no sockets
        store._caller.call(run)
    else:
        asyncio.run(run())


@pytest.mark.parametrize("transport", ["grpc", "embedded"])
def test_the_outcomes_of_a_client(store: Cluster, transport: str):
    async def scenario(client: Any) -> None:
        await client.put(b"/config/a", SECRET.encode())
        await client.put(b"/config/a", SECRET.encode())
        await client.compact(3)
        with pytest.raises(CompactedError):
            await anext(await client.watch(b"/config/a", start_revision=2))
        with pytest.raises(CompactedError):
            await client.get(b"/config/a", revision=2)
        await client.put_if(b"/config/a", SECRET.encode(), mod_revision=2)
        await client.get(b"/confg/a")
        await client.range(prefix=b"config/")
        await client.delete(b"/config/")
        await client.grant(10, id=7)
        await client.put(b"/services/api", SECRET.encode(), lease=7)
        await client.revoke(7)
        with suppress(LeaseNotFoundError):
            await client.keep_alive_once(7)
        with pytest.raises(LeaseNotFoundError):
            await client.put(b"/services/api", SECRET.encode(), lease=7)

    run_client(store, transport, scenario)
    text = report(store)
    assert text.splitlines()[:10] == [
        "Outcomes (each may be intended):",
        "  Watch /config/a was canceled: it needed revision 2, but the history was compacted up to revision 3",
        "  Lease 7 (TTL 10 s) was revoked, which deleted /services/api",
        "  LeaseKeepAlive of lease 7: lease not found (expired, revoked or never granted)",
        "  Put /services/api with lease 7 was rejected: etcdserver: requested lease not found",
        "  Range /config/a at revision 2 was rejected: etcdserver: mvcc: required revision has been compacted",
        "  Txn: the compare mod_revision(/config/a) == 2 failed: the key existed, and its mod_revision was 3",
        "  DeleteRange /config/ deleted nothing: no key matched; it named one key, not a prefix, and now there is /config/a",
        "  Range config/* was empty: no key matched; a similar key is /config/a",
        "  Range /confg/a was empty: no key matched; a similar key is /config/a",
    ]
    assert SECRET not in text


def test_the_outcomes_in_a_transaction_show_no_value(store: Cluster):
    store.put("a", SECRET)
    compare = {"key": encode("a"), "target": "VALUE", "value": encode(SECRET + "!")}
    failure = [{"request_range": {"key": encode("b")}}, {"request_delete_range": {"key": encode("c")}}]
    for _ in range(3):
        post(store.url, "kv/txn", compare=[compare], failure=failure)
    text = report(store, is_verbose=True)
    assert "Txn: the compare value(a) == (not shown) failed (3 times)" in text
    assert "Range b was empty" in text and "DeleteRange c deleted nothing" in text
    assert text.count("m0 ") == 1 and text.endswith("(3 times)")
    assert SECRET not in text


def test_requests_that_find_their_keys_have_no_outcome():
    with Cluster() as store:
        post(store.url, "kv/put", key=encode("a"))
        post(store.url, "kv/range", key=encode("a"), count_only=True)
        post(store.url, "kv/txn", compare=[{"key": encode("a"), "target": "VERSION", "version": 1}])
        post(store.url, "kv/deleterange", key=encode("a"))
        assert report(store).startswith("Keys: none\nLast requests:")


@pytest.mark.parametrize("transport", ["grpc", "embedded"])
def test_the_checks_of_a_mirror_have_no_outcome(store: Cluster, transport: str):
    async def scenario(client: Any) -> None:
        await client.put(b"config/color", b"blue")
        async with client.mirror(b"config/") as config:
            await config.sync()
        await client.range(prefix=b"confg/", count_only=True)

    run_client(store, transport, scenario)
    text = report(store)
    assert "Range config/ was empty" not in text
    assert "Range confg/* was empty" in text


def test_three_members_record_an_outcome_once():
    with Cluster(members=3, time="manual") as store:
        follower = store.url_for("app", "follower")
        for lease, key in [(1, "old"), (2, "forced")]:
            post(follower, "lease/grant", ID=lease, TTL=10)
            post(follower, "kv/put", key=encode(key), lease=lease)
        post(follower, "kv/deleterange", key=encode("absent"))
        store.expire("forced")
        store.advance(seconds=30)
        assert store.keys() == []
        lines = report(store).splitlines()
    assert lines[1:4] == [
        "  Lease 1 (TTL 10 s) expired, which deleted old",
        "  Lease 2 (TTL 10 s) expired through etcd.expire(), which deleted forced",
        "  DeleteRange absent deleted nothing: no key matched",
    ]


def test_a_put_that_detaches_a_key_from_its_lease():
    with Cluster(members=3, time="manual") as store:
        post(store.url, "lease/grant", ID=7, TTL=10)
        for key in ("put", "txn", "deleted"):
            post(store.url, "kv/put", key=encode(key), lease=7)
        post(store.url, "kv/put", key=encode("put"))
        post(store.url, "kv/txn", success=[{"request_put": {"key": encode("txn")}}])
        post(store.url, "kv/deleterange", key=encode("deleted"))
        assert [line for line in report(store).splitlines() if "detached" in line] == [
            "  Put txn named no lease, which detached the key from lease 7",
            "  Put put named no lease, which detached the key from lease 7",
        ]


def test_a_manual_clock_and_a_reset(store: Cluster):
    post(store.url, "lease/grant", ID=7, TTL=10)
    post(store.url, "kv/put", key=encode("lock"), lease=7)
    assert report(store).splitlines()[:2] == [
        "The clock is manual, and never moved. For leases and tokens to expire, call etcd.advance(seconds=…).",
        "  Lease 7 (TTL 10 s) still exists, and has lock",
    ]
    store.advance(seconds=5)
    assert report(store).startswith("The clock is manual, and was advanced by 5 s.")
    store.get("absent")
    store.reset()
    assert report(store).startswith("The clock is manual, and has not moved since the last reset")


def test_many_outcomes_hide_no_other_kind_and_show_their_gap(store: Cluster):
    post(store.url, "kv/deleterange", key=encode("early"))
    for number in range(MAX_OUTCOMES + 2):
        store.get(f"poll-{number:03}")
    store.get("poll-101")
    first_lines = "\n".join(report(store, "poll-005 is missing").splitlines()[:25])
    assert "the record dropped 2 of the earlier outcomes" in first_lines
    assert "DeleteRange early" in first_lines and "Range poll-005" in first_lines
    assert "Range poll-101 was empty: no key matched (at least 2 times)" in first_lines
    assert "and 87 more; pytest -vv shows them" in first_lines and "never moved" in first_lines
    assert report(store, is_verbose=True).count("Range poll-") >= MAX_OUTCOMES - 1


def test_a_gap_of_the_request_log_loses_no_outcome():
    with Cluster(max_logged_requests=1) as store:
        post(store.url, "kv/range", key=encode("a\nb"))
        post(store.url, "kv/put", key=encode("c"))
        text = report(store)
    assert "Range a\\nb was empty" in text and "the request log dropped 1 of the earlier requests" in text
