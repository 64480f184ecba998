"""The clusters of a process share caches of recursive types. No thread may get an entry that another is still building."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from types import ModuleType
from typing import Any

import pytest

from apiserver.objects.meta import schema
from apiserver.objects.protobuf import decoder, encoder
from apiserver.server.http.responses import message_name

pytestmark = pytest.mark.pure
SELECTOR = {"spec": {"selector": {"app": "web"}}}
TABLE = {"v1.Thing": {"f": {"first": "string", "second": "string"}}}


def look_up_during_build(
    monkeypatch: pytest.MonkeyPatch, module: ModuleType, step: str, look_up: Callable[[], object]
) -> object:
    """Returns what a second thread gets if it arrives while the first is in a step of the build."""
    real_step, real_lock = getattr(module, step), module._building
    has_arrived, builder = threading.Event(), threading.current_thread()
    second: list[Future[object]] = []

    class Lock:
        def __enter__(self) -> None:
            if threading.current_thread() is not builder:
                has_arrived.set()
            real_lock.acquire()

        def __exit__(self, *_: object) -> None:
            real_lock.release()

    def interrupted_step(*arguments: Any) -> Any:
        if not second:
            second.append(pool.submit(copy_context().run, look_up))
            second[0].add_done_callback(lambda _: has_arrived.set())
            has_arrived.wait()
        return real_step(*arguments)

    monkeypatch.setattr(module, "_building", Lock())
    monkeypatch.setattr(module, step, interrupted_step)
    with ThreadPoolExecutor() as pool:
        look_up()
        return second[0].result()


def test_types(monkeypatch: pytest.MonkeyPatch):
    types = schema.Types(TABLE)
    assert look_up_during_build(monkeypatch, schema, "Field", lambda: len(types.get("v1.Thing").fields)) == 2


def test_protobuf_encoders(monkeypatch: pytest.MonkeyPatch):
    def encode() -> bytes:
        return encoder.encode_message(message_name("v1", "Service"), SELECTOR)

    expected = encode()
    monkeypatch.setattr(encoder, "_writers", {version: {} for version in encoder._writers})
    assert look_up_during_build(monkeypatch, encoder, "_entry", encode) == expected


def test_protobuf_readers(monkeypatch: pytest.MonkeyPatch):
    name = message_name("v1", "Service")
    data = encoder.encode_message(name, SELECTOR)
    monkeypatch.setattr(decoder, "_readers", {version: {} for version in decoder._readers})
    assert look_up_during_build(monkeypatch, decoder, "_fill", lambda: decoder.decode_message(name, data)) == SELECTOR
