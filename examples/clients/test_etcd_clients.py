"""How to connect the etcd clients for Python to the etcd of a test. Each test watches a key and puts it."""

from __future__ import annotations

import pytest


async def test_aetcd(etcd):
    import aetcd

    async with aetcd.Client(etcd.host, etcd.port) as client:
        watch = await client.watch(b"greeting")
        await client.put(b"greeting", b"hello")
        event = await anext(aiter(watch))
    assert event.kv.value == b"hello"


def test_etcd3gw(etcd):
    import etcd3gw

    client = etcd3gw.client(etcd.host, etcd.port)
    events, cancel = client.watch("greeting")
    client.put("greeting", "hello")
    assert next(events)["kv"]["value"] == b"hello"
    cancel()


@pytest.mark.alone  # it cannot be loaded into the same process as aetcd; run it with: pytest -m alone
def test_etcd_sdk_python(etcd):
    import pyetcd

    with pyetcd.client(etcd.host, etcd.port) as client:
        events, cancel = client.watch("greeting")
        client.put("greeting", "hello")
        assert next(events).value == b"hello"
        cancel()
