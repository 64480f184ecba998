"""A transport that lets a test write only what belongs to its run, and records the objects that it creates.

The rules are enforced here, below the client, so that they hold for every command of `kube`, and for `raw` requests.
What a test may do depends on where the object is. A request that no rule allows skips the test.

    in the test's namespace                     every request
    in another namespace of the run             every request; the objects that it creates are recorded
    cluster-scoped, or in an allowed namespace  create objects, and change the objects that the run has created
    anywhere                                    read, send reviews, request tokens, and send writes that change nothing
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple, NoReturn
from urllib.parse import parse_qsl

import orjson
from aiohttp import ClientWebSocketResponse

from apiserver.client import Client, HttpTransport, LineStream, Object, TransportResponse, load_kubeconfig
from apiserver.client.transport import Pairs
from apiserver.errors import ServerUnreachableError
from apiserver.objects.meta import find_field
from apiserver.testing.real.isolation import (
    add_run_label,
    confine_admission,
    reject_cluster_wide_effects,
)
from apiserver.testing.real.run import NAMESPACES, RUN_LABEL, Created, Scope
from apiserver.testing.real.targets import Target, parse_target
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.files.private_files import write_private_file
from kvcluster.support.kubeconfig import ContextDocument, KubeconfigError

USER_AGENT = "kvcluster-pytest"
_READS = ("GET", "HEAD", "OPTIONS")
_CONNECTIONS = ("exec", "attach", "portforward", "proxy")
"""The subresources through which even a GET reaches into a pod, a Service or a node."""
_REVIEW_GROUPS = ("authentication.k8s.io", "authorization.k8s.io")
"""The API groups whose resources are never stored."""


def save_kubeconfig(kubeconfig: ContextDocument, directory: str) -> Path:
    path = Path(directory) / "kubeconfig"
    write_private_file(path, json.dumps(kubeconfig, default=str))
    return path


@contextmanager
def _hiding_credentials() -> Iterator[None]:
    """Drops the inner frames and the causes of an error. pytest would print their variables, which include credentials."""
    try:
        yield
    except (KubeconfigError, ServerUnreachableError) as error:
        raise type(error)(str(error)) from None


def _read_content(response: TransportResponse) -> Object:
    """Returns the object of a response, for a comparison that tells whether a write would change it.

    An apply changes some metadata even if all values stay the same: managedFields, the resourceVersion and the label of
    the run. These are left out.
    """
    obj = orjson.loads(response.body)
    metadata = obj["metadata"]
    metadata.pop("managedFields", None)
    metadata.pop("resourceVersion", None)
    metadata["labels"] = metadata.get("labels") or {}
    metadata["labels"].pop(RUN_LABEL, None)
    return {**obj, "metadata": metadata}


class KubeconfigTransport:
    """Connects with a kubeconfig file, and keeps its credentials out of tracebacks."""

    def __init__(self, kubeconfig: Path) -> None:
        with _hiding_credentials():
            self._transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
        self.watch_timeout_s = self._transport.watch_timeout_s

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        with _hiding_credentials():
            return await self._transport.request(method, path, query=query, headers=headers, body=body)

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        with _hiding_credentials():
            return await self._transport.stream(method, path, query=query, headers=headers)

    async def open_websocket(
        self, path: str, protocols: Sequence[str], *, query: Pairs = (), headers: Pairs = (), is_duplex: bool = False
    ) -> ClientWebSocketResponse:
        with _hiding_credentials():
            return await self._transport.open_websocket(
                path, protocols, query=query, headers=headers, is_duplex=is_duplex
            )

    async def close(self) -> None:
        await self._transport.close()


class _Write(NamedTuple):
    """A request that may change something. `body` is decoded, and None if there is none."""

    method: str
    target: Target
    query: Pairs
    headers: Pairs
    body: Object | list[Object] | None

    @property
    def whole_object(self) -> Object | None:
        """The object of a create, an update or an apply, if it has a name. None for all other requests."""
        is_apply = self.method == "PATCH" and "apply-patch" in self.content_type
        if self.method not in ("POST", "PUT") and not is_apply:
            return None
        if self.target.subresource or not isinstance(self.body, dict):
            return None
        metadata = self.body.get("metadata")
        if not isinstance(metadata, dict):
            return None
        if "name" not in metadata and "generateName" not in metadata:
            return None
        return self.body

    @property
    def content_type(self) -> str:
        for name, value in self.headers:
            if name.lower() == "content-type":
                return value
        return ""

    @property
    def is_dry_run(self) -> bool:
        """Whether the server is certain to store nothing.

        The query parameter `dryRun` is not enough. The server ignores it for a DELETE that has a body, and for some
        subresources. So these requests are checked like real writes.
        """
        if self.method == "DELETE" or self.target.subresource:
            return False
        return ("dryRun", "All") in self.query


class ScopedTransport(KubeconfigTransport):
    """Replaces the namespace "default", records created objects, and changes nothing that the run does not own.

    Args:
        kubeconfig: The credentials for the requests, which may be those of a ServiceAccount.
        admin_kubeconfig: The credentials for the transport's own reads, such as the check whether an object exists.
        scope: The test or session that sends the requests.
    """

    def __init__(self, kubeconfig: Path, admin_kubeconfig: Path, scope: Scope) -> None:
        super().__init__(kubeconfig)
        self._admin = Client(KubeconfigTransport(admin_kubeconfig), user_agent=USER_AGENT)
        self._scope = scope
        self._run = scope.run
        # `request` raises the error. That of `pytest.skip` is no Exception.
        self._writes = Tasks(on_failure=lambda error: None, expected=(BaseException,))

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        method = method.upper()
        path, target, query = self._resolve(method, path, query)
        if target is None or _is_connection(target):  # the body, if any, is not a Kubernetes object
            return await super().request(method, path, query=query, headers=headers, body=body)
        body = self._replace_default(body)
        if _is_harmless(method, target):
            return self._note_seen(target, await super().request(method, path, query=query, headers=headers, body=body))

        # The write runs in a task of its own. If Ctrl-C cancels the caller, the server may still create the object, and
        # the task must record it for the cleanup.
        write = self._writes.start(self._write(_Write(method, target, query, headers, _decode(body))), "write")
        return self._note_seen(target, await asyncio.shield(write))

    def _note_seen(self, target: Target, response: TransportResponse) -> TransportResponse:
        """Adds the objects of a successful request to those that the scope has seen, and returns the response."""
        if response.status >= 300:
            return response
        names = [target.name]
        if not target.name:  # a list, or a new object
            with suppress(orjson.JSONDecodeError):  # the caller may have asked for another format
                body = orjson.loads(response.body)
                names = [find_field(obj, "metadata.name") for obj in find_field(body, "items") or [body]]
        self._scope.seen.update((target.resource.plural, name) for name in names if name)
        return response

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        method = method.upper()
        path, target, query = self._resolve(method, path, query)
        is_connection = target is not None and _is_connection(target)
        if method not in _READS and not is_connection:
            raise ValueError(f"{method} {path}: on a real cluster, a write cannot be sent as a stream")
        return await super().stream(method, path, query=query, headers=headers)

    async def open_websocket(
        self, path: str, protocols: Sequence[str], *, query: Pairs = (), headers: Pairs = (), is_duplex: bool = False
    ) -> ClientWebSocketResponse:
        path, _, query = self._resolve("GET", path, query)
        return await super().open_websocket(path, protocols, query=query, headers=headers, is_duplex=is_duplex)

    async def close(self) -> None:
        """Waits for the responses to writes whose callers were cancelled, and closes the connections."""
        await self._writes.wait()
        await super().close()
        await self._admin.transport.close()

    def _resolve(self, method: str, path: str, query: Pairs) -> tuple[str, Target | None, Pairs]:
        """Returns the path to send, its target and the whole query.

        The path is built anew from the target. So the server cannot address another object than the one that was checked.
        """
        path, _, in_path = path.partition("?")
        query = [*parse_qsl(in_path, keep_blank_values=True), *query]
        target = parse_target(path)
        if target is None:
            if method not in _READS:
                self._skip(f"sends {method} {path}")
            return path, None, query
        target = target.replace_namespace("default", self._scope.namespace)
        if _is_connection(target) and not self._is_in_run(target.namespace):
            self._skip(f"connects to {target.object_path}, outside its namespaces")
        return target.path, target, query

    def _replace_default(self, body: bytes) -> bytes:
        """Returns the body with the test's namespace in place of the namespace "default"."""
        obj = _decode(body)
        if not isinstance(obj, dict) or not isinstance(obj.get("metadata"), dict):
            return body
        field = "name" if obj.get("kind") == "Namespace" else "namespace"
        if obj["metadata"].get(field) == "default":
            obj["metadata"][field] = self._scope.namespace
        return orjson.dumps(obj)

    def _is_in_run(self, namespace: str | None) -> bool:
        """Returns whether any test or session of the run has created the namespace."""
        created = self._run.inventory.list_objects()
        return any(obj.resource == NAMESPACES and obj.name == namespace for obj in created)

    def _skip(self, action: str, remedy: str = "this needs the fake cluster") -> NoReturn:
        self._scope.skip(f"the test {action}; {remedy}")

    async def _send(self, write: _Write, *query: tuple[str, str]) -> TransportResponse:
        body = b"" if write.body is None else orjson.dumps(write.body)
        return await super().request(
            write.method, write.target.path, query=[*write.query, *query], headers=write.headers, body=body
        )

    def _label(self, write: _Write) -> _Write:
        """Adds the label of the run to the object of a create, an update or an apply."""
        obj = write.whole_object
        if obj is None:
            return write
        return write._replace(body=add_run_label(write.target.resource, obj, self._run.id))

    async def _write(self, write: _Write) -> TransportResponse:
        if write.is_dry_run or write.target.namespace == self._scope.namespace:  # nothing needs to be recorded
            return await self._send(self._label(write))
        async with self._run.inventory.locked():
            if write.method == "DELETE":
                return await self._delete(write)
            return await self._write_outside(write)

    async def _write_outside(self, write: _Write) -> TransportResponse:
        """Sends a POST, PUT or PATCH outside the test's namespace, and claims the object if the run has created it."""
        target = write.target
        assert write.method != "DELETE" and target.namespace != self._scope.namespace
        obj = write.whole_object
        if obj is not None:
            write = write._replace(body=await confine_admission(self._admin, target.resource, obj, self._scope))

        # Read the present object. A POST to a collection has no name in its path, and always creates a new object.
        current = None
        if target.name is not None:
            current = await self._admin.transport.request("GET", target.object_path)
            if current.status not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
                return current

        # Outside the namespaces of the run, the object may belong to another user.
        if not self._is_in_run(target.namespace):
            if current is not None and current.status == HTTPStatus.OK:
                if not self._run.has_created(orjson.loads(current.body)):
                    return await self._change_nothing(write, current)
            elif current is not None and write.whole_object is None:
                # This is a patch of a missing object, so the test gets the 404. The patch is not sent, because another
                # user might create the object in the meantime.
                return current
            elif target.namespace and target.namespace not in self._run.allowed_namespaces:
                return await self._reject_create(write)

        # Even the run's own cluster-scoped objects can affect other users, for example a default StorageClass.
        if target.namespace is None and not target.subresource:
            error = await self._check_effects(write)
            if error is not None:
                return error

        response = await self._send(self._label(write))

        # Record the object for the cleanup. Only status 201 proves that this write has created it. An apply over an
        # existing object has status 200, and then the test becomes a further owner only if the run has created the object.
        if response.status in (HTTPStatus.OK, HTTPStatus.CREATED) and write.whole_object is not None:
            stored = orjson.loads(response.body)
            metadata = stored["metadata"]
            belongs_to_run = response.status == HTTPStatus.CREATED or self._run.has_created(stored)
            if belongs_to_run and "uid" in metadata:
                created = Created(target.resource, metadata["name"], target.namespace, metadata["uid"])
                self._run.inventory.claim(created, self._scope.namespace)
        return response

    async def _change_nothing(self, write: _Write, current: TransportResponse) -> TransportResponse:
        """Handles a write to another user's object, without changing that object.

        A dry run shows what the write would do. If it would fail, the test gets the error. If it would change nothing, as
        when a test applies a CRD that is already installed, the test gets the present object. Otherwise the test is skipped.
        """
        if not write.target.subresource:
            check = await self._send(write, ("dryRun", "All"))
            if check.status >= HTTPStatus.BAD_REQUEST:
                return check
            if _read_content(check) == _read_content(current):
                return current
        return self._skip(f"changes {write.target.object_path}, which it did not create")

    async def _reject_create(self, write: _Write) -> TransportResponse:
        """Handles a create in another user's namespace: returns its error if it would fail, and otherwise skips the test.

        Even a new object can do harm there. For example, a ReplicaSet would adopt the pods of that user.
        """
        check = await self._send(write, ("dryRun", "All"))
        if check.status >= HTTPStatus.BAD_REQUEST:
            return check
        namespace = write.target.namespace
        return self._skip(
            f"creates {write.target.resource.plural} in the namespace {namespace}, which it did not create",
            f"--kvcluster-allow-namespace={namespace} allows that",
        )

    async def _check_effects(self, write: _Write) -> TransportResponse | None:
        """Skips the test if a cluster-scoped object would affect other users. Returns the error of an invalid patch."""
        resource = write.target.resource
        obj = write.whole_object
        if obj is None:  # only the server knows the result of a patch
            check = await self._send(write, ("dryRun", "All"))
            if check.status >= HTTPStatus.BAD_REQUEST:
                return check
            obj = orjson.loads(check.body)
            if await confine_admission(self._admin, resource, obj, self._scope) != obj:
                self._skip(f"patches {write.target.path} so that it matches the objects of other users", "apply it")
        reject_cluster_wide_effects(resource, obj, self._scope)
        return None

    async def _delete(self, write: _Write) -> TransportResponse:
        """Sends a DELETE, or skips the test if the object is not the test's to delete.

        In the namespaces that the scope has created, the test may delete anything. Elsewhere, the scope must be the only
        owner of the object.
        """
        target = write.target
        if target.namespace in self._scope.list_namespaces():
            return await self._send(write)
        current = await self._admin.transport.request("GET", target.object_path)
        if current.status != HTTPStatus.OK:
            return current
        uid = orjson.loads(current.body)["metadata"].get("uid") or ""
        owners = self._run.inventory.list_owners(uid)
        if owners != [self._scope.namespace]:
            reason = "another test or the session uses" if owners else "it did not create"
            self._skip(f"deletes {target.path}, which {reason}")

        # The precondition protects an object of the same name that another user might create after the check above.
        options = write.body if isinstance(write.body, dict) else {}
        options["preconditions"] = {"uid": uid, **(options.get("preconditions") or {})}
        headers = dict(write.headers)
        headers["Content-Type"] = "application/json"
        return await self._send(write._replace(headers=list(headers.items()), body=options))


def _is_harmless(method: str, target: Target) -> bool:
    """Returns whether a request stores nothing: a read, a review or a TokenRequest."""
    if method in _READS:
        return True
    if method != "POST":
        return False
    resource = target.resource
    is_token = resource.group == "" and resource.plural == "serviceaccounts" and target.subresource == "token"
    return is_token or resource.group in _REVIEW_GROUPS


def _is_connection(target: Target) -> bool:
    return target.subresource.partition("/")[0] in _CONNECTIONS


def _decode(body: bytes) -> Object | list[Object] | None:
    try:
        decoded: Object | list[Object] | None = orjson.loads(body) if body else None
    except orjson.JSONDecodeError:
        raise ValueError("on a real cluster, the body of a request must be JSON, so that it can be checked") from None
    return decoded
