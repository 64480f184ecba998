"""The gRPC services of one member, called without a transport."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.member import Member, MemberConfig, MemberRecord
from kvcluster.raft import MemoryStorage
from kvcluster.rpc import AuthOptions, RpcServices
from kvcluster.rpc.passwords import Offload, run_inline


class FakeCall:
    """A ServiceCall that records its responses in `sent` and its result in `status`. It may be finished only once."""

    def __init__(self, metadata: dict[str, str] | None = None) -> None:
        self.metadata = metadata or {}
        self.peer = "test"
        self.common_name = ""
        self.is_active = True
        self.buffered_bytes = 0
        self.sent: list[bytes] = []
        self.status: tuple[int, str] | None = None
        self._on_cancel: Callable[[], object] = lambda: None

    def has_room(self, is_large: bool) -> bool:
        return True

    def reserve_room(self, estimated_bytes: int) -> None: ...

    def mark_read_only(self) -> None: ...

    def add_cancel_callback(self, callback: Callable[[], object]) -> None:
        self._on_cancel = callback

    def cancel(self) -> None:
        """Cancels a unary call, as its client would."""
        self.is_active = False
        self._on_cancel()

    def respond(self, *chunks: bytes) -> None:
        self.send(*chunks)
        self.finish()

    def fail(self, code: int, text: str) -> None:
        self.finish(code, text)

    def send(self, *chunks: bytes) -> None:
        if self.is_active:
            self.sent.append(b"".join(chunks))

    def finish(self, code: int = 0, text: str = "") -> None:
        if self.is_active:
            assert self.status is None
            self.status = (code, text)
            self.is_active = False


class Stream:
    """A bidirectional call. Each method sends a message, and returns the responses since the last one."""

    def __init__(self, bench: Bench, path: str, response_class: Any, metadata: dict[str, str] | None) -> None:
        self._bench = bench
        self._response_class = response_class
        self.call = FakeCall(metadata)
        self.handler = bench.services.methods[path.encode()].handler(self.call)

    def send(self, message: Any) -> list[Any]:
        self.handler.on_message(message if isinstance(message, bytes) else message.SerializeToString())
        self._bench.turn()
        return self.responses()

    def create(self, key: bytes = b"", range_end: bytes = b"", **fields: Any) -> list[Any]:
        create = pb.WatchCreateRequest(key=key, range_end=range_end, **fields)
        return self.send(pb.WatchRequest(create_request=create))

    def cancel(self, watch_id: int) -> list[Any]:
        return self.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))

    def progress(self) -> list[Any]:
        return self.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def responses(self) -> list[Any]:
        sent, self.call.sent = self.call.sent, []
        return [self._response_class.FromString(data) for data in sent]


class Bench:
    """A member with its storage and services, without an event loop: each call returns when its work is done.

    Of the cluster's `members` only this one exists, so with more than one there is no leader.
    """

    def __init__(
        self,
        members: int = 1,
        progress_interval_s: float = 600.0,
        quota_bytes: int = 0,
        auth: AuthOptions = AuthOptions(),  # noqa: B008 - an immutable value
        offload: Offload = run_inline,
        **fields: Any,
    ) -> None:
        records = tuple(
            MemberRecord(id, f"m{id}", (f"http://p{id}",), (f"http://c{id}",)) for id in range(1, members + 1)
        )
        config = MemberConfig(id=1, members=records, **fields)
        self.storage = MemoryStorage(voters=[record.id for record in records])
        self.member = Member(config, self.storage)
        self.services = RpcServices(
            self.member,
            progress_interval_s=progress_interval_s,
            quota_bytes=quota_bytes,
            auth=auth,
            offload=offload,
        )
        self.turn()

    def turn(self, background: bool = True) -> None:
        """Commits and applies what was proposed. With `background` it also does the work that is left for later turns."""
        while True:
            while self.member.has_ready():
                ready = self.member.ready()
                self.storage.append(ready.entries)
                if ready.hard_state is not None:
                    self.storage.set_hard_state(ready.hard_state)
                self.member.advance(ready)
            while background and self.member.background():
                pass
            if not background or not self.member.leader or not self.member.has_ready():
                return

    def tick(self, count: int = 1) -> None:
        for _ in range(count):
            self.member.tick()
            self.services.tick()
            self.turn()

    def start(self, name: str, payload: bytes, metadata: dict[str, str] | None = None) -> FakeCall:
        """Starts a unary call to a method of etcd, "Service/Method"."""
        call = FakeCall(metadata)
        self.services.methods[f"/etcdserverpb.{name}".encode()].handler(call, payload)
        self.turn()
        return call

    def call(self, name: str, request: Any, metadata: dict[str, str] | None = None) -> Any:
        """Returns the response to a unary call, or (code, message) of its error."""
        call = self.start(name, request.SerializeToString(), metadata)
        assert call.status is not None, f"{name} is still waiting"
        if call.status[0]:
            return call.status
        response = type(request).__name__.replace("Request", "Response")
        return getattr(pb, response).FromString(call.sent[0])

    def put(self, key: bytes, value: bytes = b"v", **fields: Any) -> Any:
        return self.call("KV/Put", pb.PutRequest(key=key, value=value, **fields))

    def stream(self, path: str, response_class: Any, metadata: dict[str, str] | None = None) -> Stream:
        return Stream(self, path, response_class, metadata)

    def watch(self, metadata: dict[str, str] | None = None) -> Stream:
        return Stream(self, "/etcdserverpb.Watch/Watch", pb.WatchResponse, metadata)

    def keep_alive(self, metadata: dict[str, str] | None = None) -> Stream:
        return Stream(self, "/etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, metadata)


@pytest.fixture
def bench() -> Bench:
    return Bench()
