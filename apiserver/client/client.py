"""Reads and writes objects of an API server.

The client works with any Kubernetes API server, over any `Transport`. Objects are plain dicts, as decoded from JSON. Methods
that write also accept the models of other clients (see `models`). Every method raises

    StatusError             the server rejected the request, or a watch sent an ERROR event; `reason` says why
    ServerUnreachableError  there was no response
    ValueError              an argument is not valid

A request that gets status 429 with Retry-After is sent again after that time, up to ten times, as in client-go. No other request
is repeated, because only the caller knows whether that is safe.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from typing import Any, Literal, NamedTuple, Self

import orjson

from apiserver.client.models import Model, as_object, encode_model
from apiserver.client.resources import ResourceLike, path_of
from apiserver.client.timing import LoopClock, TimerClock
from apiserver.client.transport import Answer, LineStream, Pairs, Transport
from apiserver.errors import StatusError
from apiserver.objects.meta import Object

Objects = list[dict[str, Any]]
Named = ResourceLike | str
PatchType = Literal["json", "merge", "strategic", "apply"]
PropagationPolicy = Literal["", "Background", "Foreground", "Orphan"]
"""What happens to the dependents of a deleted object. "" is the default of its resource."""
HttpMethod = Literal["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]

PATCH_MEDIA_TYPES = {
    "json": "application/json-patch+json",
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "apply": "application/apply-patch+yaml",
}
MAX_THROTTLED_RETRIES = 10
PAGE_SIZE = 500

_JSON = (("Content-Type", "application/json"),)
_PARTIAL = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
_PARTIAL_LIST = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
_WARNING = re.compile(r'299 \S+ "((?:[^"\\]|\\.)*)"')
INITIAL_EVENTS_END = "k8s.io/initial-events-end"
"""Annotation of the bookmark that ends the initial events of a watch."""


class WatchEvent(NamedTuple):
    """An event of a watch. type: ADDED, MODIFIED, DELETED or BOOKMARK. An ERROR event is raised as StatusError instead."""

    type: Literal["ADDED", "MODIFIED", "DELETED", "BOOKMARK"]
    object: Object


class WatchStream:
    """An open watch: `async for event in stream`, also in several loops, one after the other. It ends when the server ends it.

    `async with await client.watch(…) as stream` closes it at the end of the block. `close` may be called at any time.
    """

    def __init__(self, stream: LineStream) -> None:
        self._stream = stream
        self._events = self._read()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[WatchEvent]:
        return self._events

    async def _read(self) -> AsyncIterator[WatchEvent]:
        async for line in self._stream:
            if isinstance(line, tuple):
                yield WatchEvent(*line)
                continue
            if not line or line.isspace():
                continue
            try:
                event = orjson.loads(line)
                kind, obj = event["type"], event["object"]
            except (orjson.JSONDecodeError, KeyError, TypeError) as error:
                raise StatusError(
                    500, "InternalError", f"unable to decode an event from the watch stream: {error}"
                ) from error
            if kind == "ERROR":
                raise _status_error(int(obj.get("code") or 500), obj, b"")
            yield WatchEvent(kind, obj)

    async def close(self) -> None:
        await self._stream.close()


class Client:
    """A client of one server. `async with` closes its transport at the end.

    Every method raises StatusError if the server rejects the request, ServerUnreachableError if it does not respond, and
    ValueError for an argument that is not valid.

    clock       measures the waits that the server asks for (Retry-After)
    user_agent  sent with each request; the part before the slash becomes the manager in managedFields. "": the transport's

    Arguments of several methods:

    resource            "pods" for the core group, "apps/v1/deployments" for others
    name, namespace     of the object; namespace None: a resource without namespaces, or for lists and watches all namespaces
    obj                 the whole object, with its metadata
    subresource         such as "status"
    label_selector      as for `kubectl get --selector`
    field_selector      as for `kubectl get --field-selector`
    resource_version    reads the state at this version or a newer one; "": the newest
    metadata_only       the server leaves out everything but the metadata
    field_manager       the owner of the fields that are set; "": the user agent
    dry_run             the server only checks the request
    grace_period_s      time that the containers of a pod have to end; None: the pod's own
    propagation_policy  what happens to dependents: "Background", "Foreground" or "Orphan"
    """

    def __init__(self, transport: Transport, *, clock: TimerClock | None = None, user_agent: str = "") -> None:
        self.transport = transport
        self.user_agent = user_agent
        self._headers = [("User-Agent", user_agent)] if user_agent else []
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self.on_warning: Callable[[str], object] | None = None
        """Called with the text of each warning that the server adds to a response."""

    def acting_as(self, user_agent: str) -> Client:
        """A client with the same transport, for another part of this program."""
        return Client(self.transport, clock=self._clock, user_agent=user_agent)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.transport.close()

    # ------------------------------------------------------------------------------------------------ reading

    async def get(
        self, resource: Named, name: str, namespace: str | None = None, *, resource_version: str = ""
    ) -> Object:
        """Returns the object. Raises StatusError NotFound."""
        query = _pairs(resourceVersion=resource_version)
        return await self._call("GET", path_of(resource, namespace, name), query)

    async def get_subresource(
        self, resource: Named, name: str, subresource: str, namespace: str | None = None
    ) -> Object:
        """Reads a subresource that is an object: "scale" or "status"."""
        return await self._call("GET", path_of(resource, namespace, name, subresource))

    async def list(
        self,
        resource: Named,
        namespace: str | None = None,
        *,
        label_selector: str = "",
        field_selector: str = "",
        limit: int = 0,
        continue_token: str = "",
        resource_version: str = "",
        resource_version_match: Literal["", "Exact", "NotOlderThan"] = "",
        metadata_only: bool = False,
    ) -> Object:
        """The List object as the server sends it: `items`, and `metadata` with resourceVersion and continue.

        limit: of items in this page; 0: all. continue_token: `metadata.continue` of the page before. resource_version_match:
        "Exact" or "NotOlderThan".
        """
        query = _pairs(
            labelSelector=label_selector,
            fieldSelector=field_selector,
            limit=limit,
            resourceVersion=resource_version,
            resourceVersionMatch=resource_version_match,
            **{"continue": continue_token},
        )
        accept = (("Accept", f"{_PARTIAL_LIST},application/json"),) if metadata_only else ()
        return await self._call("GET", path_of(resource, namespace), query, headers=accept)

    async def list_all(
        self,
        resource: Named,
        namespace: str | None = None,
        *,
        label_selector: str = "",
        field_selector: str = "",
        page_size: int = PAGE_SIZE,
        metadata_only: bool = False,
    ) -> tuple[Objects, str]:
        """Returns all items and the list's resourceVersion, read in pages of the same revision.

        If that revision is compacted between two pages (410), the whole list is read again without pages, as client-go does.
        Items get the kind and apiVersion, which the server leaves out in a List.

        page_size: the number of items in a page.
        """
        items: Objects = []
        token, limit = "", page_size
        while True:
            try:
                page = await self.list(
                    resource,
                    namespace,
                    label_selector=label_selector,
                    field_selector=field_selector,
                    limit=limit,
                    continue_token=token,
                    metadata_only=metadata_only,
                )
            except StatusError as error:
                if not token or error.code != 410:
                    raise
                items, token, limit = [], "", 0
                continue
            items.extend(_typed(page))
            metadata = page.get("metadata") or {}
            token = metadata.get("continue") or ""
            if not token:
                return items, metadata.get("resourceVersion", "")

    async def watch(
        self,
        resource: Named,
        namespace: str | None = None,
        *,
        resource_version: str = "",
        label_selector: str = "",
        field_selector: str = "",
        bookmarks: bool = True,
        timeout_s: int = 0,
        metadata_only: bool = False,
        initial_events: bool = False,
    ) -> WatchStream:
        """Opens a watch, whose events are read with `async for`.

        resource_version: "": first the existing objects as ADDED; "N": changes after N. bookmarks: the server sends its newest
        version from time to time. timeout_s: the server ends the watch after this time; 0: after a time of its choice.
        initial_events: first the existing objects (not older than resource_version) as ADDED, then a BOOKMARK with the annotation
        INITIAL_EVENTS_END, then changes. A server without this feature rejects it as Invalid.

        Raises StatusError if the server rejects the watch (410 Expired for a resourceVersion that is no longer kept).
        """
        query = _pairs(
            watch="true",
            resourceVersion=resource_version,
            labelSelector=label_selector,
            fieldSelector=field_selector,
            allowWatchBookmarks="true" if bookmarks else "",
            timeoutSeconds=timeout_s,
            sendInitialEvents="true" if initial_events else "",
            resourceVersionMatch="NotOlderThan" if initial_events else "",
        )
        accept = (("Accept", f"{_PARTIAL},application/json"),) if metadata_only else ()
        return WatchStream(await self._stream(path_of(resource, namespace), query, accept))

    async def raw(
        self, path: str, *, method: HttpMethod = "GET", accept: str = "", query: Mapping[str, str] = {}
    ) -> Object:
        """A request for any path with a JSON response: "/version", "/apis", "/api/v1".

        method: of HTTP. accept: the media type of the response. query: empty values are left out.
        """
        return await self._call(method, path, _pairs(**query), headers=(("Accept", accept),) if accept else ())

    # ------------------------------------------------------------------------------------------------ writing

    async def create(
        self,
        resource: Named,
        obj: Object | Model,
        namespace: str | None = None,
        *,
        dry_run: bool = False,
        field_manager: str = "",
    ) -> Object:
        """Returns the stored object. namespace: by default the object's own. Raises StatusError AlreadyExists, Invalid, …"""
        obj = as_object(obj)
        query = _pairs(dryRun="All" if dry_run else "", fieldManager=field_manager)
        return await self._call("POST", path_of(resource, namespace or _namespace(obj)), query, obj)

    async def update(
        self, resource: Named, obj: Object | Model, *, dry_run: bool = False, field_manager: str = ""
    ) -> Object:
        """Replaces the whole object (PUT). Raises StatusError Conflict if its resourceVersion is not the stored one."""
        obj = as_object(obj)
        query = _pairs(dryRun="All" if dry_run else "", fieldManager=field_manager)
        return await self._call("PUT", path_of(resource, _namespace(obj), _name(obj)), query, obj)

    async def update_status(self, resource: Named, obj: Object | Model) -> Object:
        """Replaces the status only (PUT of /status). Raises StatusError Conflict as `update` does."""
        return await self.update_subresource(resource, obj, "status")

    async def update_subresource(self, resource: Named, obj: Object | Model, subresource: str) -> Object:
        """PUT of a subresource that is an object: "scale" or "status". obj: has the name of the object that it belongs to."""
        obj = as_object(obj)
        return await self._call("PUT", path_of(resource, _namespace(obj), _name(obj), subresource), (), obj)

    async def patch(
        self,
        resource: Named,
        name: str,
        patch: Any,
        namespace: str | None = None,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        field_manager: str = "",
        force: bool = False,
        dry_run: bool = False,
    ) -> Object:
        """Changes an object, and returns it.

        patch: the fields that change; for "json", a list of operations. patch_type: "merge", "strategic" (built-in kinds), "json"
        or "apply" (server-side). force: takes fields from other managers, for "apply".
        """
        media_type = PATCH_MEDIA_TYPES.get(patch_type)
        if media_type is None:
            raise ValueError(f"patch_type {patch_type!r}: one of {', '.join(PATCH_MEDIA_TYPES)}")
        query = _pairs(fieldManager=field_manager, force="true" if force else "", dryRun="All" if dry_run else "")
        path = path_of(resource, namespace, name, subresource)
        return await self._call("PATCH", path, query, patch, (("Content-Type", media_type),))

    async def apply(
        self,
        resource: Named,
        obj: Object | Model,
        *,
        field_manager: str,
        force: bool = False,
        dry_run: bool = False,
        subresource: str = "",
    ) -> Object:
        """Server-side apply: sets the fields in `obj`, and makes `field_manager` their owner.

        Raises StatusError Conflict if another manager owns one of the fields, unless `force` is set.
        """
        obj = as_object(obj)
        metadata = {k: v for k, v in obj["metadata"].items() if k != "managedFields"}
        return await self.patch(
            resource,
            _name(obj),
            {**obj, "metadata": metadata},
            _namespace(obj),
            patch_type="apply",
            subresource=subresource,
            field_manager=field_manager,
            force=force,
            dry_run=dry_run,
        )

    async def patch_status(
        self,
        resource: Named,
        name: str,
        patch: Any,
        namespace: str | None = None,
        *,
        patch_type: PatchType = "strategic",
    ) -> Object:
        """Changes the status of an object, as `patch` does with patch_type."""
        return await self.patch(resource, name, patch, namespace, patch_type=patch_type, subresource="status")

    async def delete(
        self,
        resource: Named,
        name: str,
        namespace: str | None = None,
        *,
        grace_period_s: int | None = None,
        uid: str = "",
        resource_version: str = "",
        propagation_policy: PropagationPolicy = "",
    ) -> Object:
        """Deletes an object. Returns a Status; or the object, if finalizers or a grace period delay its deletion.

        uid, resource_version: preconditions; StatusError Conflict if the stored object has others.
        """
        options = _delete_options(grace_period_s, uid, resource_version, propagation_policy)
        return await self._call("DELETE", path_of(resource, namespace, name), (), options)

    async def delete_collection(
        self,
        resource: Named,
        namespace: str | None = None,
        *,
        label_selector: str = "",
        field_selector: str = "",
        grace_period_s: int | None = None,
        propagation_policy: PropagationPolicy = "",
    ) -> Object:
        """Deletes all objects that the selectors match; without selectors, all of the namespace. Returns their List."""
        query = _pairs(labelSelector=label_selector, fieldSelector=field_selector)
        options = _delete_options(grace_period_s, "", "", propagation_policy)
        return await self._call("DELETE", path_of(resource, namespace), query, options)

    # ------------------------------------------------------------------------------------------------ subresources

    async def scale(self, resource: Named, name: str, namespace: str | None, replicas: int) -> Object:
        """Sets spec.replicas through the scale subresource."""
        patch = {"spec": {"replicas": replicas}}
        return await self.patch(resource, name, patch, namespace, subresource="scale")

    async def bind(
        self, name: str, namespace: str, node: str, *, uid: str = "", annotations: Mapping[str, str] = {}
    ) -> Object:  # noqa: B006
        """Binds a pod to a node, and adds the annotations to the pod.

        Raises StatusError Conflict if the pod has a node already or another uid.
        """
        metadata: Object = {"name": name, "namespace": namespace}
        if uid:
            metadata["uid"] = uid
        if annotations:
            metadata["annotations"] = dict(annotations)
        binding = {
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": metadata,
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        }
        return await self._call("POST", path_of("pods", namespace, name, "binding"), (), binding)

    async def evict(self, name: str, namespace: str, *, grace_period_s: int | None = None) -> Object:
        """Evicts a pod. Raises StatusError TooManyRequests if a disruption budget does not allow it now."""
        eviction: Object = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name, "namespace": namespace},
        }
        if grace_period_s is not None:
            eviction["deleteOptions"] = {"gracePeriodSeconds": grace_period_s}
        return await self._call("POST", path_of("pods", namespace, name, "eviction"), (), eviction)

    async def request_token(self, pod: Object, *, audience: str = "", duration_s: int = 3600) -> Object:
        """Issues a token for the pod's service account that is valid while the pod exists. Returns the TokenRequest's status.

        audience: whom the token is for; "": the API server. duration_s: the time for which it is valid.
        """
        metadata, account = pod["metadata"], pod["spec"].get("serviceAccountName") or "default"
        bound = {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"]}
        spec = {"expirationSeconds": duration_s, "boundObjectRef": bound, "audiences": [audience] if audience else []}
        body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}
        path = path_of("serviceaccounts", metadata["namespace"], account, "token")
        status: Object = (await self._call("POST", path, (), body))["status"]
        return status

    async def finalize(self, namespace: Object) -> Object:
        """Writes the spec.finalizers of a Namespace (PUT of /finalize)."""
        return await self._call("PUT", path_of("namespaces", None, _name(namespace), "finalize"), (), namespace)

    async def logs(
        self,
        name: str,
        namespace: str,
        *,
        container: str = "",
        follow: bool = False,
        previous: bool = False,
        tail: int | None = None,
        timestamps: bool = False,
    ) -> AsyncGenerator[str, None]:
        """Yields the lines of a container's log; with `follow`, until the container ends. Use `aclose()` to stop early.

        container: needed if the pod has several. previous: the log of the container before its restart. tail: only this number of
        lines, the last ones. timestamps: each line begins with its time.
        """
        query = _pairs(
            container=container,
            follow="true" if follow else "",
            previous="true" if previous else "",
            timestamps="true" if timestamps else "",
            tailLines="" if tail is None else str(tail),
        )
        stream = await self._stream(path_of("pods", namespace, name, "log"), query)
        try:
            async for line in stream:
                yield line.decode("utf-8", "replace").rstrip("\r\n")
        finally:
            await stream.close()

    # ------------------------------------------------------------------------------------------------ the wire

    async def _stream(self, path: str, query: Pairs, headers: Pairs = ()) -> LineStream:
        """Opens a GET whose response is read line by line. Raises StatusError if the status is not 200."""
        stream = await self.transport.stream("GET", path, query=query, headers=[*self._headers, *headers])
        if stream.status != 200:
            try:
                body = b"\n".join([line async for line in stream])
            finally:
                await stream.close()
            raise _status_error(stream.status, _decode(body), body)
        return stream

    async def _call(self, method: str, path: str, query: Pairs = (), body: Any = None, headers: Pairs = ()) -> Object:
        payload = b"" if body is None else orjson.dumps(body, encode_model, orjson.OPT_PASSTHROUGH_DATACLASS)
        sent = [*self._headers, *(headers or (_JSON if payload else ()))]
        for attempt in range(MAX_THROTTLED_RETRIES + 1):
            answer = await self.transport.request(method, path, query=query, headers=sent, body=payload)
            if answer.status != 429 or attempt == MAX_THROTTLED_RETRIES:
                break
            retry_after_s = _retry_after_s(answer)
            if retry_after_s is None:
                break
            await self._clock.sleep(retry_after_s)
        if self.on_warning is not None:
            for text in _WARNING.findall(answer.headers.get("Warning", "")):
                self.on_warning(re.sub(r"\\(.)", r"\1", text))
        decoded = _decode(answer.body)
        if answer.status >= 300:
            raise _status_error(answer.status, decoded, answer.body)
        if not isinstance(decoded, dict):
            raise StatusError(500, "InternalError", f"{method} {path}: the server's answer is not a JSON object")
        return decoded


def _pairs(**query: str | int) -> list[tuple[str, str]]:
    return [(name, str(value)) for name, value in query.items() if value]


def _delete_options(
    grace_period_s: int | None, uid: str, resource_version: str, propagation_policy: str
) -> Object | None:
    options: Object = {}
    if grace_period_s is not None:
        options["gracePeriodSeconds"] = grace_period_s
    preconditions = {"uid": uid, "resourceVersion": resource_version}
    if uid or resource_version:
        options["preconditions"] = {name: value for name, value in preconditions.items() if value}
    if propagation_policy:
        options["propagationPolicy"] = propagation_policy
    return {"apiVersion": "v1", "kind": "DeleteOptions", **options} if options else None


def _typed(page: Object) -> Objects:
    items: Objects = page.get("items") or []
    kind = page.get("kind", "")
    if kind == "PartialObjectMetadataList":
        return items
    if kind.endswith("List"):
        for item in items:
            item.setdefault("apiVersion", page.get("apiVersion", ""))
            item.setdefault("kind", kind.removesuffix("List"))
    return items


def _namespace(obj: Object) -> str | None:
    return obj["metadata"].get("namespace") if "metadata" in obj else None


def _name(obj: Object) -> str:
    name = obj.get("metadata", {}).get("name", "")
    if not name:
        raise ValueError("the object has no metadata.name")
    return str(name)


def _decode(body: bytes) -> Any:
    try:
        return orjson.loads(body) if body else None
    except orjson.JSONDecodeError:
        return None


def _retry_after_s(answer: Answer) -> float | None:
    headers = {name.lower(): value for name, value in answer.headers.items()}
    try:
        return max(float(headers["retry-after"]), 0.0)
    except (KeyError, ValueError):
        return None


_REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    406: "NotAcceptable",
    409: "Conflict",
    410: "Gone",
    413: "RequestEntityTooLarge",
    415: "UnsupportedMediaType",
    422: "Invalid",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}


def _status_error(code: int, status: Any, body: bytes) -> StatusError:
    """The error in a Status body; for any other body (such as a proxy's page), one made from the HTTP status."""
    if isinstance(status, dict) and status.get("kind") == "Status":
        return StatusError(
            status.get("code") or code,
            status.get("reason") or _REASONS.get(code, "Unknown"),
            status.get("message") or "",
            status.get("details"),
        )
    text = body[:512].decode("utf-8", "replace").strip() or f"the server answered {code}"
    return StatusError(code, _REASONS.get(code, "Unknown"), text)
