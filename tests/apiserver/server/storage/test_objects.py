"""The object store: the layout of keys and values, optimistic writes, pages of lists, and continue tokens."""

from __future__ import annotations

import json
from base64 import urlsafe_b64decode

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.errors import StatusError
from apiserver.server.storage import Stored, decode_continue, encode_value
from apiserver.server.storage.pagination import ListPosition, encode_continue
from tests.apiserver.server.storage.conftest import thing, value


async def test_objects_have_the_keys_and_values_of_kubernetes(kv, store):
    created = await store.create("ns", "a", value("a", data={"k": "v"}))
    assert created.obj["metadata"]["resourceVersion"] == str(created.revision)
    found = (await kv.get(b"/registry/things/ns/a")).kv
    assert json.loads(found.value) == thing("a", data={"k": "v"}), (
        "the stored value differs from the object without resourceVersion"
    )
    assert (await store.find("ns", "a")).obj == created.obj
    assert await store.find("ns", "b") is None


async def test_creating_an_existing_object_changes_nothing(store):
    first = await store.create("ns", "a", value("a"))
    assert await store.create("ns", "a", value("a", x=1)) is None
    assert (await store.find("ns", "a")).revision == first.revision


async def test_only_the_first_of_two_writes_to_a_revision_succeeds(store):
    base = await store.create("ns", "a", value("a"))
    newer = await store.replace(base, value("a", x=1))
    assert newer.revision > base.revision
    assert await store.replace(base, value("a", x=2)) is None
    assert await store.remove(base) is None
    removed = await store.remove(newer)
    assert removed.revision > newer.revision, "the deletion has no revision of its own"
    assert removed.obj["x"] == 1
    assert await store.replace(newer, value("a")) is None, "an update has created a deleted object again"


async def test_lists_exclude_other_keys_with_the_same_prefix(kv, store):
    await kv.put(b"/registry/thingsandmore/default/x", b"{}")
    await store.create("ns", "a", value("a"))
    await store.create("ns2", "b", value("b", "ns2"))
    assert [each.obj["metadata"]["name"] for each in (await store.list()).items] == ["a", "b"]
    assert [each.obj["metadata"]["name"] for each in (await store.list("ns")).items] == ["a"]


async def test_every_object_is_on_exactly_one_page(store):
    for number in range(10):
        await store.create("ns", f"o{number}", value(f"o{number}", odd=number % 2))
    for limit in range(1, 12):
        for accepts in (None, lambda each: each.obj["odd"] == 1):
            names, position = [], None
            while True:
                page = await store.list("ns", limit=limit, position=position, accepts=accepts)
                names += [each.obj["metadata"]["name"] for each in page.items]
                assert len(page.items) <= limit
                if not page.token:
                    break
                position = decode_continue(page.token)
                if accepts is None:
                    assert page.remaining == 10 - len(names)
                else:
                    assert page.remaining is None, "the number of remaining objects cannot be known with a selector"
            expected = [f"o{n}" for n in range(10) if accepts is None or n % 2]
            assert names == expected


async def test_continue_tokens_have_the_format_of_kubernetes(store):
    for name in ("a", "b"):
        await store.create("ns", name, value(name))
    page = await store.list("ns", limit=1)
    raw = json.loads(urlsafe_b64decode(page.token + "=="))
    assert raw == {"v": "meta.k8s.io/v1", "rv": page.revision, "start": "a\u0000"}


async def test_lists_at_past_future_and_compacted_revisions(kv, store):
    first = await store.create("ns", "a", value("a"))
    second = await store.create("ns", "b", value("b"))
    assert [each.obj["metadata"]["name"] for each in (await store.list(revision=first.revision)).items] == ["a"]
    with pytest.raises(StatusError) as too_new:
        await store.list(revision=second.revision + 1000)
    assert (too_new.value.code, too_new.value.details["causes"][0]["reason"]) == (504, "ResourceVersionTooLarge")
    await kv.compact(second.revision)
    with pytest.raises(StatusError) as expired:
        await store.list(revision=first.revision)
    assert (expired.value.code, expired.value.reason) == (410, "Expired")


async def test_an_expired_token_comes_with_a_token_to_continue(kv, store):
    for name in ("a", "b", "c"):
        last = await store.create("ns", name, value(name))
    page = await store.list("ns", limit=1)
    await store.replace(last, value("c", x=1))
    await kv.compact(await store.revision())
    with pytest.raises(StatusError) as expired:
        await store.list("ns", limit=1, position=decode_continue(page.token))
    position = decode_continue(expired.value.continue_token)
    assert position.revision == -1
    rest = await store.list("ns", position=position)
    assert [each.obj["metadata"]["name"] for each in rest.items] == ["b", "c"]


@pytest.mark.parametrize(
    "token",
    ["x", "%%%", "e30", "bnVsbA", "W10", "eyJ2IjoxfQ", "ä", "a" * 5000]
    + [encode_continue(ListPosition(2**63, "a")), encode_continue(ListPosition(True, "a"))],
)
def test_invalid_tokens_are_rejected(token: str):
    with pytest.raises(StatusError) as error:
        decode_continue(token)
    assert error.value.code == 400


STRINGS = st.from_type(str)
KEYS = st.lists(STRINGS.filter(lambda part: part not in ("", ".", "..") and "/" not in part), min_size=1)


@given(st.integers(1, 2**63 - 1) | st.just(-1), KEYS.map("/".join))
def test_tokens_can_be_decoded_again(revision: int, start: str):
    assert decode_continue(encode_continue(ListPosition(revision, start))) == ListPosition(revision, start)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | STRINGS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(STRINGS, inner, max_size=3),
    max_leaves=10,
)


@given(
    st.dictionaries(STRINGS, JSON, max_size=3),
    st.dictionaries(STRINGS, JSON, max_size=4),
    st.integers(1, 2**63 - 1),
)
def test_inserting_the_resource_version_keeps_everything_else(metadata: dict, fields: dict, revision: int):
    """The version is inserted into the stored bytes without decoding. So strings that look like JSON must not confuse it."""
    obj = {**fields, "metadata": metadata}
    for text in ("kind", "apiVersion"):
        if text in obj:
            obj[text] = '"metadata":{' + str(obj[text])
    stored = Stored(b"k", encode_value(obj), revision)
    expected = {"kind": "", "apiVersion": "", **obj, "metadata": {**metadata, "resourceVersion": str(revision)}}
    assert orjson.loads(stored.encoded) == expected
    assert stored.obj == expected
    assert stored.encoded.count(b'"resourceVersion":"%d"' % revision) >= 1
    assert orjson.loads(stored.at(7).encoded)["metadata"]["resourceVersion"] == "7"
