"""A transport that lets a test write only what belongs to its run, and records the objects that it creates.

The rules are enforced here, below the client, so that they hold for every command of `kube`, and for `raw` requests.
A request that no rule allows skips the test:

    in the test's namespace                    everything
    in another namespace of the run            everything; what it creates is recorded
    cluster-scoped, or in an allowed namespace creates, and changes of what the run has created
    elsewhere                                  reads, reviews, tokens, and writes that would change nothing
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple, NoReturn
from urllib.parse import parse_qsl

import orjson

from apiserver.client import Client, HttpTransport, LineStream, Object, TransportResponse, load_kubeconfig
from apiserver.client.transport import Pairs
from apiserver.errors import ServerUnreachableError
from apiserver.testing.real.isolation import (
    add_run_label,
    confine_admission,
    reject_cluster_wide_effects,
)
from apiserver.testing.real.run import NAMESPACES, RUN_LABEL, Created, Scope
from apiserver.testing.real.targets import Target, parse_target
from kvcluster.support.kubeconfig import ContextDocument, KubeconfigError
from kvcluster.support.process.private_dir import write_private_file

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
    """Returns the object of a response, without what an apply of the same values changes, such as the run's label."""
    obj = orjson.loads(response.body)
    metadata = {k: v for k, v in obj["metadata"].items() if k not in ("managedFields", "resourceVersion")}
    metadata["labels"] = {k: v for k, v in (metadata.get("labels") or {}).items() if k != RUN_LABEL}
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
        content_type = next((value for name, value in self.headers if name.lower() == "content-type"), "")
        is_whole = self.method in ("POST", "PUT") or (self.method == "PATCH" and "apply-patch" in content_type)
        if not is_whole or self.target.subresource or not isinstance(self.body, dict):
            return None
        metadata = self.body.get("metadata")
        return self.body if isinstance(metadata, dict) and metadata.keys() & {"name", "generateName"} else None

    @property
    def is_dry_run(self) -> bool:
        """A DELETE with a body, and some subresources, ignore the parameter."""
        return ("dryRun", "All") in self.query and self.method != "DELETE" and not self.target.subresource


class ScopedTransport(KubeconfigTransport):
    """Replaces the namespace "default", records created objects, and changes nothing that the run does not own.

    Args:
        kubeconfig: The credentials for the requests, which may be those of a ServiceAccount.
        admin_kubeconfig: The credentials with which it reads what it needs for its decisions.
        scope: The test or session that sends the requests.
    """

    def __init__(self, kubeconfig: Path, admin_kubeconfig: Path, scope: Scope) -> None:
        super().__init__(kubeconfig)
        self._admin = Client(KubeconfigTransport(admin_kubeconfig), user_agent=USER_AGENT)
        self._scope = scope
        self._run = scope.run
        self._writes: set[asyncio.Task[TransportResponse]] = set()

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        method = method.upper()
        path, target, query = self._resolve(method, path, query)
        if target is None or _is_harmless(method, target) or _is_connection(target):
            body = self._replace_default(body) if target and not _is_connection(target) else body
            return await super().request(method, path, query=query, headers=headers, body=body)
        body = self._replace_default(body)
        write = asyncio.create_task(self._write(_Write(method, target, query, headers, _decode(body))))
        self._writes.add(write)
        write.add_done_callback(self._writes.discard)
        return await asyncio.shield(write)  # after Ctrl-C, the response must still be recorded

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        method = method.upper()
        path, target, query = self._resolve(method, path, query)
        if method not in _READS and not (target and _is_connection(target)):
            raise ValueError(f"{method} {path}: on a real cluster, a write cannot be sent as a stream")
        return await super().stream(method, path, query=query, headers=headers)

    async def close(self) -> None:
        """Waits for the responses to writes whose callers were cancelled, and closes the connections."""
        await asyncio.gather(*self._writes, return_exceptions=True)
        await super().close()
        await self._admin.transport.close()

    def _resolve(self, method: str, path: str, query: Pairs) -> tuple[str, Target | None, Pairs]:
        """Returns the path to send, its target and the whole query. The path is built from the target that is checked."""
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
        obj = _decode(body)
        if not isinstance(obj, dict) or not isinstance(obj.get("metadata"), dict):
            return body
        field = "name" if obj.get("kind") == "Namespace" else "namespace"
        if obj["metadata"].get(field) == "default":
            obj["metadata"][field] = self._scope.namespace
        return orjson.dumps(obj)

    def _is_in_run(self, namespace: str | None) -> bool:
        return any((obj.resource, obj.name) == (NAMESPACES, namespace) for obj in self._run.inventory.list_objects())

    def _skip(self, action: str, remedy: str = "this needs the fake cluster") -> NoReturn:
        self._scope.skip(f"the test {action}; {remedy}")

    async def _send(self, write: _Write, *query: tuple[str, str]) -> TransportResponse:
        body = b"" if write.body is None else orjson.dumps(write.body)
        return await super().request(
            write.method, write.target.path, query=[*write.query, *query], headers=write.headers, body=body
        )

    def _label(self, write: _Write) -> _Write:
        obj = write.whole_object
        return write._replace(body=add_run_label(write.target.resource, obj, self._run.id)) if obj else write

    async def _write(self, write: _Write) -> TransportResponse:
        if write.is_dry_run or write.target.namespace == self._scope.namespace:  # nothing needs to be recorded
            return await self._send(self._label(write))
        async with self._run.inventory.locked():
            return await (self._delete(write) if write.method == "DELETE" else self._write_outside(write))

    async def _write_outside(self, write: _Write) -> TransportResponse:
        """Sends a POST, PUT or PATCH outside the test's namespace, and claims the object if the run has created it."""
        target = write.target
        if obj := write.whole_object:
            write = write._replace(body=await confine_admission(self._admin, target.resource, obj, self._scope))
        current = None if target.name is None else await self._admin.transport.request("GET", target.object_path)
        if current is not None and current.status not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
            return current
        is_new = current is None or current.status == HTTPStatus.NOT_FOUND
        if not self._is_in_run(target.namespace):
            if current is not None and not is_new and not self._run.has_created(orjson.loads(current.body)):
                return await self._change_nothing(write, current)
            if current is not None and is_new and not write.whole_object:
                return current  # if another user created it now, the write would change it
            if is_new and target.namespace and target.namespace not in self._run.allowed_namespaces:
                return await self._reject_create(write)
        if target.namespace is None and not target.subresource and (error := await self._check_effects(write)):
            return error
        response = await self._send(self._label(write))
        if response.status in (HTTPStatus.OK, HTTPStatus.CREATED) and write.whole_object:
            stored = orjson.loads(response.body)
            # Only status 201 proves that the write has created the object; an apply over an existing one has 200.
            if (response.status == HTTPStatus.CREATED or self._run.has_created(stored)) and "uid" in stored["metadata"]:
                name, uid = stored["metadata"]["name"], stored["metadata"]["uid"]
                self._run.inventory.claim(Created(target.resource, name, target.namespace, uid), self._scope.namespace)
        return response

    async def _change_nothing(self, write: _Write, current: TransportResponse) -> TransportResponse:
        """Responds to a write of another user's object that would fail or change nothing, as for an installed CRD."""
        if not write.target.subresource:
            check = await self._send(write, ("dryRun", "All"))
            if check.status >= HTTPStatus.BAD_REQUEST:
                return check
            if _read_content(check) == _read_content(current):
                return current
        return self._skip(f"changes {write.target.object_path}, which it has not created")

    async def _reject_create(self, write: _Write) -> TransportResponse:
        """Skips the test, unless the create would fail. A ReplicaSet in another user's namespace would adopt their pods."""
        check = await self._send(write, ("dryRun", "All"))
        if check.status >= HTTPStatus.BAD_REQUEST:
            return check
        namespace = write.target.namespace
        return self._skip(
            f"creates {write.target.resource.plural} in the namespace {namespace}, which it has not created",
            f"--kvcluster-allow-namespace={namespace} allows that",
        )

    async def _check_effects(self, write: _Write) -> TransportResponse | None:
        """Skips the test if a cluster-scoped object would affect other users. Returns the error of an invalid patch."""
        resource, obj = write.target.resource, write.whole_object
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
        """Deletes anything in the scope's namespaces; elsewhere, only an object with a UID that only the scope claims."""
        target = write.target
        if target.namespace in self._scope.list_namespaces():
            return await self._send(write)
        current = await self._admin.transport.request("GET", target.object_path)
        if current.status != HTTPStatus.OK:
            return current
        uid = orjson.loads(current.body)["metadata"].get("uid") or ""
        owners = self._run.inventory.list_owners(uid)
        if owners != [self._scope.namespace]:
            reason = "another test or the session uses" if owners else "it has not created"
            self._skip(f"deletes {target.path}, which {reason}")
        options = write.body if isinstance(write.body, dict) else {}
        options["preconditions"] = {"uid": uid, **(options.get("preconditions") or {})}
        headers = list({**dict(write.headers), "Content-Type": "application/json"}.items())
        return await self._send(write._replace(headers=headers, body=options))


def _is_harmless(method: str, target: Target) -> bool:
    """Returns whether a request stores nothing: a read, a review or a TokenRequest."""
    is_token = (target.resource.group, target.resource.plural, target.subresource) == ("", "serviceaccounts", "token")
    return method in _READS or (method == "POST" and (is_token or target.resource.group in _REVIEW_GROUPS))


def _is_connection(target: Target) -> bool:
    return target.subresource.partition("/")[0] in _CONNECTIONS


def _decode(body: bytes) -> Object | list[Object] | None:
    try:
        decoded: Object | list[Object] | None = orjson.loads(body) if body else None
    except orjson.JSONDecodeError:
        raise ValueError("on a real cluster, the body of a request must be JSON, so that it can be checked") from None
    return decoded
