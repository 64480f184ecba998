"""The contents of configMap, secret, downwardAPI and projected volumes, and the lookup of PVCs.

Upstream: pkg/volume (configmap, secret, downwardapi, projected).
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import NamedTuple

from apiserver.client import Client, Informer, InformerFactory, Object, TimerClock
from apiserver.errors import ServerUnreachableError, StatusError, ignoring
from apiserver.nodes.pods.environment import Find
from apiserver.nodes.pods.pod_fields import DownwardApiSource, field_text, find_container, resource_text
from apiserver.nodes.reports import os_error_text
from apiserver.nodes.runtimes import RuntimeFailure
from apiserver.objects.placement import is_prebound_to, pvc_name_of

FILE_KINDS = ("configMap", "secret", "downwardAPI", "projected")
DEFAULT_MODE = 0o644


class Sources:
    """Reads the objects that volumes and variables come from. `async with sources:` runs the watches.

    There is one watch for each object, by its name, because a node may only read the objects of its own pods.
    """

    def __init__(self, client: Client, clock: TimerClock) -> None:
        self._client = client
        self._informers = InformerFactory(client, clock)
        self._users: dict[Informer, dict[str, Callable[[], object]]] = {}

    async def __aenter__(self) -> Sources:
        self._informers.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._informers.stop()

    async def find(self, resource: str, namespace: str, name: str) -> Object | None:
        """Reads the object from the server; None if it does not exist."""
        with ignoring("NotFound"):
            return await self._client.get(resource, name, namespace or None)
        return None

    async def follow(
        self, uid: str, on_change: Callable[[], object], resource: str, namespace: str, name: str
    ) -> Object | None:
        """Returns the object or None. Calls `on_change` after each later change, until `leave` is called with the pod's
        `uid`.
        """
        informer = self._informers.informer(resource, namespace=namespace, field_selector=f"metadata.name={name}")
        users = self._users.get(informer)
        if users is None:
            users = self._users[informer] = {}
            informer.add_handler(on_change=partial(_call_all, users), on_delete=partial(_call_all, users))
        users.setdefault(uid, lambda: None)  # already now, so that `leave` of another pod does not end the watch
        await informer.synced()
        users[uid] = on_change
        return informer.get(name, namespace)

    def leave(self, uid: str) -> None:
        """Stops the watches that only this pod needs."""
        for informer, users in list(self._users.items()):
            users.pop(uid, None)
            if not users:
                del self._users[informer]
                self._informers.drop(informer)


def _call_all(functions: Mapping[str, Callable[[], object]], _: Object) -> None:
    for function in list(functions.values()):
        function()


class File(NamedTuple):
    content: bytes
    mode: int = DEFAULT_MODE


Files = dict[str, File]
IssueToken = Callable[[Object], Awaitable[str]]
"""The serviceAccountToken of a projected volume → a token that is valid for a while."""


class VolumeError(Exception):
    """The volume cannot be created. The message is for the kubelet's event."""


async def find_claimed(pod: Object, volume: Object, find: Find) -> Object:
    """Returns the PersistentVolume that is bound to the volume's PVC. Raises VolumeError."""
    metadata = pod["metadata"]
    name = pvc_name_of(volume, metadata["name"])
    claim = await find("persistentvolumeclaims", metadata["namespace"], name)
    if claim is None:
        raise VolumeError(f'persistentvolumeclaim "{name}" not found')
    bound = claim["spec"].get("volumeName") or ""
    found = await find("persistentvolumes", "", bound) if bound else None
    if found is None or not is_prebound_to(found, claim):  # any PVC can name the PersistentVolume of another
        raise VolumeError(f'persistentvolumeclaim "{name}" is not bound')
    return found


def mount_failure(volume: Object, error: Exception) -> RuntimeFailure:
    """The failure of a pod's mount action because of one volume, with the message for the kubelet's event."""
    why = os_error_text(error) if isinstance(error, OSError) else str(error)
    return RuntimeFailure("FailedMount", f'MountVolume.SetUp failed for volume "{volume["name"]}" : {why}')


async def build_files(facts: DownwardApiSource, volume: Object, find: Find, issue: IssueToken) -> Files:
    """The files of a volume, by their paths. Raises VolumeError."""
    if "projected" not in volume:
        kind = next(kind for kind in FILE_KINDS if kind in volume)
        return await _source_files(facts, kind, volume[kind], volume[kind].get("defaultMode"), find, issue)
    files: Files = {}
    for source in volume["projected"].get("sources") or ():
        ((kind, details),) = source.items()
        files |= await _source_files(facts, kind, details, volume["projected"].get("defaultMode"), find, issue)
    return files


async def _source_files(
    facts: DownwardApiSource, kind: str, source: Object, mode: int | None, find: Find, issue: IssueToken
) -> Files:
    mode = DEFAULT_MODE if mode is None else mode
    if kind == "serviceAccountToken":
        try:
            return {source["path"]: File((await issue(source)).encode(), mode)}
        except (StatusError, ServerUnreachableError) as error:
            raise VolumeError(f"failed to fetch token: {error}") from error
    if kind == "downwardAPI":
        return {item["path"]: File(_field(facts, item), item.get("mode", mode)) for item in source.get("items") or ()}
    if kind not in ("configMap", "secret"):
        raise VolumeError(f"the source {kind} is not supported")
    name = source.get("name") or source.get("secretName") or ""
    found = await find(f"{kind.lower()}s", facts.pod["metadata"]["namespace"], name)
    if found is None and not source.get("optional"):
        raise VolumeError(f'{kind.lower()} "{name}" not found')
    held = _content(kind, found or {})
    if not source.get("items"):
        return {key: File(content, mode) for key, content in held.items()}
    files = {}
    for item in source["items"]:
        if item["key"] in held:
            files[item["path"]] = File(held[item["key"]], item.get("mode", mode))
        elif not source.get("optional"):
            raise VolumeError(f"references non-existent {'config' if kind == 'configMap' else kind} key: {item['key']}")
    return files


def _content(kind: str, found: Object) -> dict[str, bytes]:
    texts, encoded = found.get("data") or {}, found.get("binaryData") or {}
    if kind == "secret":
        texts, encoded = {}, texts
    return {name: text.encode() for name, text in texts.items()} | {
        name: b64decode(text) for name, text in encoded.items()
    }


def _field(facts: DownwardApiSource, item: Object) -> bytes:
    try:
        if "fieldRef" in item:
            return field_text(facts, item["fieldRef"]["fieldPath"]).encode()
        reference = item["resourceFieldRef"]
        return resource_text(facts, find_container(facts.pod, reference.get("containerName", "")), reference).encode()
    except ValueError as error:
        raise VolumeError(str(error)) from None
