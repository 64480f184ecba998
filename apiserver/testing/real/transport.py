"""A transport that confines a test to its namespace, and records the objects that it creates.

The rules are enforced here, below the client, so that they hold for every command of `kube`.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple, NoReturn

import orjson

from apiserver.client import HttpTransport, LineStream, Object, ResourceName, TransportResponse, load_kubeconfig
from apiserver.client.transport import Pairs
from apiserver.errors import ServerUnreachableError
from kvcluster.kubeconfig import KubeconfigError

Skip = Callable[[str], NoReturn]
"""Skips the running test, with a reason."""
NAMESPACES = ResourceName("", "v1", "namespaces")

_DEFAULT_NAMESPACE = re.compile(r"^(/api/v1|/apis/[^/]+/[^/]+)/namespaces/default(?=/|$)")
_OBJECT_OR_COLLECTION = re.compile(
    r"/(?:api|apis/(?P<group>[^/]+))/(?P<version>[^/]+)(?:/namespaces/(?P<namespace>[^/]+))?/(?P<plural>[^/]+)(?:/[^/]+)?"
)
"""Matches no subresource: a TokenRequest, for example, has status 201 although it creates no object."""
_OBJECT_OR_SUBRESOURCE = re.compile(
    r"(?P<object>/(?:api|apis/[^/]+)/[^/]+(?:/namespaces/(?P<namespace>[^/]+))?/[^/]+/[^/]+)(?:/(?P<subresource>.+))?"
)
"""A collection in a namespace matches as a subresource of that namespace."""
_CHANGING_POSTS = ("binding", "eviction")
"""The subresources for which a POST changes the object."""


class Created(NamedTuple):
    """An object that a request has created. `owner` is the namespace of the test or session that sent it."""

    resource: ResourceName
    name: str
    namespace: str | None
    uid: str
    owner: str

    def __str__(self) -> str:
        return f"{self.resource.plural}/{self.name}" + (f" in {self.namespace}" if self.namespace else "")


class Scope(NamedTuple):
    """The namespace and objects that a test or a session may change in a real cluster.

    Attributes:
        namespace: Its own namespace, which takes the place of "default".
        inventory: The objects that the session and its tests have created, by UID and in order. All scopes share it.
        skip: Skips a test that cannot run on a real cluster.
    """

    namespace: str
    inventory: dict[str, Created]
    skip: Skip

    def list_created(self) -> list[Created]:
        return [created for created in list(self.inventory.values()) if created.owner == self.namespace]

    def list_namespaces(self) -> list[str]:
        """Returns its own namespace, and the others that it has created."""
        return [created.name for created in self.list_created() if created.resource == NAMESPACES]


@contextmanager
def _hiding_credentials() -> Iterator[None]:
    """Drops the inner frames and the causes of an error. pytest would print their variables, which include credentials."""
    try:
        yield
    except (KubeconfigError, ServerUnreachableError) as error:
        raise type(error)(str(error)) from None


def _read_content(response: TransportResponse) -> Object:
    """Returns the object of a response, without the metadata that an apply of the same values changes."""
    obj = orjson.loads(response.body)
    metadata = {k: v for k, v in obj["metadata"].items() if k not in ("managedFields", "resourceVersion")}
    return {**obj, "metadata": metadata}


class KubeconfigTransport:
    """Connects with a kubeconfig file, and reloads it after status 401: the token of an exec plugin expires."""

    def __init__(self, kubeconfig: Path) -> None:
        self._kubeconfig = kubeconfig
        self._connections = [self._connect()]

    def _connect(self) -> HttpTransport:
        with _hiding_credentials():
            return HttpTransport.from_kubeconfig(load_kubeconfig(self._kubeconfig))

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        with _hiding_credentials():
            response = await self._connections[-1].request(method, path, query=query, headers=headers, body=body)
            if response.status != HTTPStatus.UNAUTHORIZED:
                return response
            self._connections.append(await asyncio.to_thread(self._connect))  # the old one may have open watches
            return await self._connections[-1].request(method, path, query=query, headers=headers, body=body)

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        with _hiding_credentials():
            return await self._connections[-1].stream(method, path, query=query, headers=headers)

    async def close(self) -> None:
        for connection in self._connections:
            await connection.close()


class ScopedTransport(KubeconfigTransport):
    """Replaces the namespace "default", records created objects, and changes nothing that the tests do not own."""

    def __init__(self, kubeconfig: Path, scope: Scope) -> None:
        super().__init__(kubeconfig)
        self._scope = scope
        self._writes: set[asyncio.Task[TransportResponse]] = set()

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        if _DEFAULT_NAMESPACE.match(path):
            path, body = self._rewrite_path(path), self._rewrite_body(body)
        if method == "DELETE":
            return await self._delete(path, query, headers, body)
        if method not in ("POST", "PUT", "PATCH"):
            return await super().request(method, path, query=query, headers=headers, body=body)
        if response := await self._guard_unowned(method, path, query, headers, body):
            return response
        write = asyncio.create_task(self._write(method, path, query, headers, body))
        self._writes.add(write)
        write.add_done_callback(self._writes.discard)
        return await asyncio.shield(write)  # after Ctrl-C, the response must still be recorded

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        return await super().stream(method, self._rewrite_path(path), query=query, headers=headers)

    async def close(self) -> None:
        """Waits for the responses to writes whose callers were cancelled, and closes the connections."""
        await asyncio.gather(*self._writes, return_exceptions=True)
        await super().close()

    def _rewrite_path(self, path: str) -> str:
        return _DEFAULT_NAMESPACE.sub(rf"\1/namespaces/{self._scope.namespace}", path)

    def _rewrite_body(self, body: bytes) -> bytes:
        obj = orjson.loads(body) if body else None
        if not isinstance(obj, dict) or not isinstance(obj.get("metadata"), dict):
            return body
        field = "name" if obj.get("kind") == "Namespace" else "namespace"
        if obj["metadata"].get(field) == "default":
            obj["metadata"][field] = self._scope.namespace
        return orjson.dumps(obj)

    async def _guard_unowned(
        self, method: str, path: str, query: Pairs, headers: Pairs, body: bytes
    ) -> TransportResponse | None:
        """Skips the test if a write would change an object of other users. Returns None if the write may be sent.

        A write that would fail or change nothing, such as an apply of a CRD that is installed, gets its response here.
        """
        target = _OBJECT_OR_SUBRESOURCE.fullmatch(path)
        if target is None or "dryRun" in dict(query):
            return None
        if method == "POST" and target["subresource"] not in _CHANGING_POSTS:
            return None
        inventory = self._scope.inventory.copy()
        if any(
            created.resource == NAMESPACES and created.name == target["namespace"] for created in inventory.values()
        ):
            return None
        current = await super().request("GET", target["object"])
        if current.status != HTTPStatus.OK:
            return None if current.status == HTTPStatus.NOT_FOUND else current
        if orjson.loads(current.body)["metadata"].get("uid") in inventory:
            return None
        if not target["subresource"]:
            check = await super().request(method, path, query=[*query, ("dryRun", "All")], headers=headers, body=body)
            if check.status >= HTTPStatus.BAD_REQUEST:
                return check
            if _read_content(check) == _read_content(current):
                return current
        reason = f"the test changes {target['object']}, which it has not created; this needs the fake cluster"
        return self._scope.skip(reason)

    async def _write(self, method: str, path: str, query: Pairs, headers: Pairs, body: bytes) -> TransportResponse:
        """Sends a write. Only status 201 proves that it has created the object; an apply over an existing one has 200."""
        response = await super().request(method, path, query=query, headers=headers, body=body)
        target = _OBJECT_OR_COLLECTION.fullmatch(path)
        if response.status == HTTPStatus.CREATED and target and "dryRun" not in dict(query):
            metadata = orjson.loads(response.body).get("metadata") or {}
            if uid := metadata.get("uid"):  # a review has no UID
                resource = ResourceName(target["group"] or "", target["version"], target["plural"])
                self._scope.inventory[uid] = Created(
                    resource, metadata["name"], metadata.get("namespace"), uid, self._scope.namespace
                )
        return response

    async def _delete(self, path: str, query: Pairs, headers: Pairs, body: bytes) -> TransportResponse:
        """Deletes anything in the scope's namespaces; elsewhere, only an object with a UID that it has created."""
        target = _OBJECT_OR_COLLECTION.fullmatch(path)
        if target is None or target["namespace"] not in self._scope.list_namespaces():
            current = await super().request("GET", path)
            if current.status != HTTPStatus.OK:
                return current
            uid = orjson.loads(current.body)["metadata"].get("uid")
            if not any(created.uid == uid for created in self._scope.list_created()):
                self._scope.skip(f"the test deletes {path}, which it has not created; this needs the fake cluster")
            options = orjson.loads(body or b"{}")
            options.setdefault("preconditions", {}).setdefault("uid", uid)
            body = orjson.dumps(options)
            headers = list({**dict(headers), "Content-Type": "application/json"}.items())
        return await super().request("DELETE", path, query=query, headers=headers, body=body)
