"""The contents of configMap, secret, downwardAPI and projected volumes, and the lookup of PVCs.

Upstream: pkg/volume (configmap, secret, downwardapi, projected).
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from apiserver.client import Client, Informer, InformerFactory, Object, TimerClock
from apiserver.client.resources import name_selector
from apiserver.errors import InvalidNameError, ServerUnreachableError, StatusError, ignoring
from apiserver.nodes.pods.environment import Find
from apiserver.nodes.pods.pod_fields import DownwardApiSource, field_value, find_container, resource_value
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.objects.placement.volumes import is_prebound_to, pvc_name_of

FILE_KINDS = ("configMap", "secret", "downwardAPI", "projected")
DEFAULT_MODE = 0o644


class Sources:
    """Reads the objects that volumes and environment variables refer to. `async with sources:` runs the watches.

    There is one watch for each object, by name, because a node may only read the objects of its own pods. Upstream:
    pkg/kubelet/util/manager.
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
        """Reads the object from the server. Returns None if it does not exist."""
        # The kubelet finds objects with a watch, so a name such as "a/b" is only absent.
        with ignoring("NotFound"), suppress(InvalidNameError):
            return await self._client.get(resource, name, namespace or None)
        return None

    async def get_and_watch(
        self, uid: str, on_change: Callable[[], object], resource: str, namespace: str, name: str
    ) -> Object | None:
        """Returns the object or None, and watches it.

        Calls `on_change` after each later change, until `unregister_pod` is called with the pod's `uid`.
        """
        informer = self._informers.informer(resource, namespace=namespace, field_selector=name_selector(name))
        users = self._users.get(informer)
        if users is None:
            users = self._users[informer] = {}
            informer.add_handler(on_change=partial(_call_all, users), on_delete=partial(_call_all, users))
        # Registered before waiting, so that another pod's `unregister_pod` does not stop the watch.
        users.setdefault(uid, lambda: None)
        await informer.synced()
        users[uid] = on_change
        return informer.get(name, namespace)

    def unregister_pod(self, uid: str) -> None:
        """Stops the watches that only this pod needs."""
        for informer, users in list(self._users.items()):
            users.pop(uid, None)
            if not users:
                del self._users[informer]
                self._informers.drop(informer)


def _call_all(callbacks: Mapping[str, Callable[[], object]], _: Object) -> None:
    for callback in list(callbacks.values()):
        callback()


class File(NamedTuple):
    content: bytes
    mode: int = DEFAULT_MODE


Files = dict[str, File]
IssueToken = Callable[[Object], Awaitable[str]]
"""A callback that issues a short-lived token for the serviceAccountToken source of a projected volume."""


class VolumeError(Exception):
    """The volume cannot be created. The message is for the kubelet's event."""


async def find_bound_volume(pod: Object, volume: Object, find: Find) -> Object:
    """Returns the PersistentVolume that is bound to the volume's PVC. Raises VolumeError."""
    metadata = pod["metadata"]
    name = pvc_name_of(volume, metadata["name"])
    pvc = await find("persistentvolumeclaims", metadata["namespace"], name)
    if pvc is None:
        raise VolumeError(f'persistentvolumeclaim "{name}" not found')
    bound = pvc["spec"].get("volumeName") or ""
    persistent_volume = await find("persistentvolumes", "", bound) if bound else None
    # A PVC can name a PersistentVolume that is bound to another PVC.
    if persistent_volume is None or not is_prebound_to(persistent_volume, pvc):
        raise VolumeError(f'persistentvolumeclaim "{name}" is not bound')
    return persistent_volume


def mount_failure(volume: Object, error: Exception) -> RuntimeFailure:
    """Returns the failure of a pod's mount action for one volume, with the message for the kubelet's event."""
    cause = format_os_error(error) if isinstance(error, OSError) else str(error)
    return RuntimeFailure("FailedMount", f'MountVolume.SetUp failed for volume "{volume["name"]}" : {cause}')


async def build_files(downward: DownwardApiSource, volume: Object, find: Find, issue: IssueToken) -> Files:
    """Returns the files of a volume by path. Raises VolumeError."""
    if "projected" not in volume:
        kind = next(kind for kind in FILE_KINDS if kind in volume)
        return await _source_files(downward, kind, volume[kind], volume[kind].get("defaultMode"), find, issue)
    files: Files = {}
    for source in volume["projected"].get("sources") or ():
        ((kind, details),) = source.items()
        files |= await _source_files(downward, kind, details, volume["projected"].get("defaultMode"), find, issue)
    return files


async def _source_files(
    downward: DownwardApiSource, kind: str, source: Object, mode: int | None, find: Find, issue: IssueToken
) -> Files:
    mode = DEFAULT_MODE if mode is None else mode
    if kind == "serviceAccountToken":
        try:
            return {source["path"]: File((await issue(source)).encode(), mode)}
        except (StatusError, ServerUnreachableError) as error:
            raise VolumeError(f"failed to fetch token: {error}") from error
    if kind == "downwardAPI":
        return {
            item["path"]: File(_field(downward, item), item.get("mode", mode)) for item in source.get("items") or ()
        }
    if kind not in ("configMap", "secret"):
        raise VolumeError(f"the source {kind} is not supported")
    name = source.get("name") or source.get("secretName") or ""
    obj = await find(f"{kind.lower()}s", downward.pod["metadata"]["namespace"], name)
    if obj is None and not source.get("optional"):
        raise VolumeError(f'{kind.lower()} "{name}" not found')
    data = _content(kind, obj or {})
    if not source.get("items"):
        return {key: File(content, mode) for key, content in data.items()}
    files = {}
    for item in source["items"]:
        if item["key"] in data:
            files[item["path"]] = File(data[item["key"]], item.get("mode", mode))
        elif not source.get("optional"):
            raise VolumeError(f"references non-existent {'config' if kind == 'configMap' else kind} key: {item['key']}")
    return files


def _content(kind: str, obj: Object) -> dict[str, bytes]:
    plain, encoded = obj.get("data") or {}, obj.get("binaryData") or {}
    if kind == "secret":
        plain, encoded = {}, plain
    return {name: value.encode() for name, value in plain.items()} | {
        name: b64decode(value) for name, value in encoded.items()
    }


def _field(downward: DownwardApiSource, item: Object) -> bytes:
    try:
        if "fieldRef" in item:
            return field_value(downward, item["fieldRef"]["fieldPath"]).encode()
        reference = item["resourceFieldRef"]
        return resource_value(
            downward, find_container(downward.pod, reference.get("containerName", "")), reference
        ).encode()
    except ValueError as error:
        raise VolumeError(str(error)) from None
