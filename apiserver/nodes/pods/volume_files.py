"""The contents of configMap, secret, downwardAPI and projected volumes, and the lookup of PVCs.

Upstream: pkg/volume (configmap, secret, downwardapi, projected).
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, Literal, NamedTuple, cast

from apiserver.client import AnyObject, Client, Informer, InformerFactory, TimerClock
from apiserver.client.resources import name_selector
from apiserver.errors import InvalidNameError, ServerUnreachableError, StatusError, ignoring
from apiserver.features import is_enabled
from apiserver.nodes.pods.container_fields import list_containers
from apiserver.nodes.pods.environment import Find
from apiserver.nodes.pods.pod_certificates import Credential, PodCertificates
from apiserver.nodes.pods.pod_fields import DownwardApiSource, field_value, find_container, resource_value
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.objects import api
from apiserver.objects.meta.selectors import label_selector_of
from apiserver.objects.semantics.volumes import is_prebound_to, pvc_name_of

FILE_KINDS: Final = ("configMap", "secret", "downwardAPI", "projected")
DEFAULT_MODE = 0o644
_BETA_TRUST_BUNDLES = cast("api.Resource[api.ClusterTrustBundle]", "certificates.k8s.io/v1beta1/clustertrustbundles")


class Sources:
    """Reads the objects that volumes and environment variables refer to. `async with sources:` runs the watches.

    There is one watch for each object, by name, because a node may only read the objects of its own pods. Upstream:
    pkg/kubelet/util/manager.
    """

    def __init__(self, client: Client, clock: TimerClock) -> None:
        self._client = client
        self._informers = InformerFactory(client, clock)
        self._users: dict[Informer[Any], dict[str, Callable[[], object]]] = {}
        self._bundle_resource: api.Resource[api.ClusterTrustBundle] | None = None
        self._credential_users: dict[str, tuple[str, Callable[[], object]]] = {}  # each with the UID of its pod
        self.certificates = PodCertificates(client, clock, self._informers, self._on_credential_change)

    async def __aenter__(self) -> Sources:
        self._informers.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.certificates.close()
        await self._informers.stop()

    async def find[ObjectT: AnyObject](
        self, resource: api.Resource[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Reads the object from the server. Returns None if it does not exist."""
        # The kubelet finds objects with a watch, so a name such as "a/b" is only absent.
        with ignoring("NotFound"), suppress(InvalidNameError):
            return await self._client.get(resource, name, namespace or None)
        return None

    async def get_and_watch[ObjectT: AnyObject](
        self, uid: str, on_change: Callable[[], object], resource: api.Resource[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Returns the object or None, and watches it.

        Calls `on_change` after each later change, until `unregister_pod` is called with the pod's `uid`.
        """
        informer = self._informers.informer(resource, namespace=namespace, field_selector=name_selector(name))
        await self._watch(uid, on_change, informer)
        return informer.get(name, namespace)

    async def list_trust_bundles(
        self, uid: str, on_change: Callable[[], object] | None
    ) -> list[api.ClusterTrustBundle]:
        """Returns all ClusterTrustBundles. With `on_change`, it watches them as `get_and_watch` does."""
        if self._bundle_resource is None:  # Before 1.37, they are served as v1beta1 or not at all.
            for resource in (api.CLUSTER_TRUST_BUNDLES, _BETA_TRUST_BUNDLES):
                with ignoring("NotFound"):
                    await self._client.list_all(resource)
                    self._bundle_resource = resource
                    break
            else:
                raise VolumeError("the API server does not serve ClusterTrustBundles")
        if on_change is not None:
            await self._watch(uid, on_change, self._informers.informer(self._bundle_resource))
        bundles, _ = await self._client.list_all(self._bundle_resource)  # The cache of the watch may lag.
        return bundles

    def watch_credentials(self, uid: str, on_change: Callable[[], object], pod_uid: str) -> None:
        """Calls `on_change` whenever the pod gets a new credential, until `unregister_pod` is called with `uid`."""
        self._credential_users[uid] = pod_uid, on_change

    def _on_credential_change(self, changed_uid: str) -> None:
        for pod_uid, on_change in list(self._credential_users.values()):
            if pod_uid == changed_uid:
                on_change()

    async def _watch(self, uid: str, on_change: Callable[[], object], informer: Informer[Any]) -> None:
        users = self._users.get(informer)
        if users is None:
            users = self._users[informer] = {}
            informer.add_handler(on_change=partial(_call_all, users), on_delete=partial(_call_all, users))
        # Registered before waiting, so that another pod's `unregister_pod` does not stop the watch.
        users.setdefault(uid, lambda: None)
        await informer.synced()
        users[uid] = on_change

    def unregister_pod(self, uid: str) -> None:
        """Stops the watches that only this pod needs."""
        self._credential_users.pop(uid, None)
        for informer, users in list(self._users.items()):
            users.pop(uid, None)
            if not users:
                del self._users[informer]
                self._informers.drop(informer)


def _call_all(callbacks: Mapping[str, Callable[[], object]], _: object) -> None:
    for callback in list(callbacks.values()):
        callback()


class CertificateSources(NamedTuple):
    """Provides the clusterTrustBundle and podCertificate sources of projected volumes.

    With `on_change`, it watches what it has provided, until `sources.unregister_pod` is called with `uid`.
    """

    sources: Sources
    uid: str = ""
    on_change: Callable[[], object] | None = None

    async def list_bundles(self) -> list[api.ClusterTrustBundle]:
        return await self.sources.list_trust_bundles(self.uid, self.on_change)

    def find_credential(self, pod: api.Pod, volume_name: str, index: int) -> Credential:
        if self.on_change is not None:
            self.sources.watch_credentials(self.uid, self.on_change, pod["metadata"]["uid"])
        return self.sources.certificates.find(pod["metadata"]["uid"], volume_name, index)


class File(NamedTuple):
    content: bytes
    mode: int = DEFAULT_MODE


_ConfigMapSource = api.ConfigMapVolumeSource | api.ConfigMapProjection
_SecretSource = api.SecretVolumeSource | api.SecretProjection
Files = dict[str, File]
IssueToken = Callable[[api.ServiceAccountTokenProjection], Awaitable[str]]
"""A callback that issues a short-lived token for the serviceAccountToken source of a projected volume."""


class VolumeError(Exception):
    """The volume cannot be created. The message is for the kubelet's event."""


class VolumeModeError(VolumeError):
    """A container uses a block volume as a file system, or the other way around."""


async def find_bound_volume(pod: api.Pod, volume: api.Volume, find: Find) -> api.PersistentVolume:
    """Returns the PersistentVolume that is bound to the volume's PVC. Raises VolumeError."""
    metadata = pod["metadata"]
    name = pvc_name_of(volume, metadata["name"])
    pvc = await find(api.PERSISTENT_VOLUME_CLAIMS, metadata["namespace"], name)
    if pvc is None:
        raise VolumeError(f'persistentvolumeclaim "{name}" not found')
    bound = pvc["spec"].get("volumeName") or ""
    persistent_volume = await find(api.PERSISTENT_VOLUMES, "", bound) if bound else None
    # A PVC can name a PersistentVolume that is bound to another PVC.
    if persistent_volume is None or not is_prebound_to(persistent_volume, pvc):
        raise VolumeError(f'persistentvolumeclaim "{name}" is not bound')
    _check_volume_mode(pod, volume["name"], persistent_volume["spec"].get("volumeMode") or "Filesystem")
    return persistent_volume


def _check_volume_mode(pod: api.Pod, name: str, mode: str) -> None:
    wrong_field: Literal["volumeMounts", "volumeDevices"] = "volumeMounts" if mode == "Block" else "volumeDevices"
    for container in list_containers(pod):
        if any(use["name"] == name for use in container.get(wrong_field) or ()):
            raise VolumeModeError(f"volume {name} has volumeMode {mode}, but is specified in {wrong_field}")


def mount_failure(volume: api.Volume, error: Exception) -> RuntimeFailure:
    """Returns the failure of a pod's mount action for one volume, with the message for the kubelet's event."""
    if isinstance(error, VolumeModeError):
        volumes = (
            f"unmounted volumes=[{volume['name']}], unattached volumes=[], failed to process volumes=[{volume['name']}]"
        )
        return RuntimeFailure("FailedMount", f"Unable to attach or mount volumes: {volumes}: {error}")
    cause = format_os_error(error) if isinstance(error, OSError) else str(error)
    return RuntimeFailure("FailedMount", f'MountVolume.SetUp failed for volume "{volume["name"]}" : {cause}')


def check_distinct_claims(pod: api.Pod, volumes: Iterable[api.Volume]) -> None:
    """Raises RuntimeFailure if two of the volumes that a pod uses name one PVC, and kubelets cannot mount that.

    A kubelet of 1.34 waits forever without an Event. Ours has a reason of its own, which no test of Kubernetes waits for.
    """
    if is_enabled("SameClaimInTwoVolumes"):
        return
    by_claim: dict[str, str] = {}
    for volume in volumes:
        claim = pvc_name_of(volume, pod["metadata"]["name"])
        if claim and by_claim.setdefault(claim, volume["name"]) != volume["name"]:
            raise RuntimeFailure(
                "SameClaimInTwoVolumes",
                f'The volumes "{by_claim[claim]}" and "{volume["name"]}" both name the PVC "{claim}". Before Kubernetes 1.35, '
                "a kubelet never starts such a pod. Use one volume with several volumeMounts.",
            )


def check_git_repo() -> None:
    """Raises VolumeError if kubelets do not mount gitRepo volumes, which the API still accepts."""
    if not is_enabled("GitRepoVolumeDriver"):
        advice = "if necessary, it may be re-enabled by enabling the feature-gate `GitRepoVolumeDriver`"
        raise VolumeError(f"git-repo volume plugin has been disabled; {advice}")


async def build_files(
    downward: DownwardApiSource, volume: api.Volume, find: Find, issue: IssueToken, certificates: CertificateSources
) -> Files:
    """Returns the files of a volume by path. Raises VolumeError."""
    namespace = downward.pod["metadata"]["namespace"]
    if "projected" in volume:
        files: Files = {}
        mode = _default_mode(volume["projected"])
        for index, source in enumerate(volume["projected"].get("sources") or ()):
            if "clusterTrustBundle" in source:
                anchors = _select_anchors(source["clusterTrustBundle"], await certificates.list_bundles())
                files[source["clusterTrustBundle"]["path"]] = File(anchors, mode)
            elif "podCertificate" in source:
                credential = certificates.find_credential(downward.pod, volume["name"], index)
                files |= _credential_files(source["podCertificate"], credential, mode)
            else:
                files |= await _projected_files(downward, source, mode, find, issue)
        return files
    if "configMap" in volume:
        config_map = volume["configMap"]
        return await _config_map_files(namespace, config_map, _default_mode(config_map), find)
    if "secret" in volume:
        secret = volume["secret"]
        return await _secret_files(namespace, secret.get("secretName") or "", secret, _default_mode(secret), find)
    return _downward_files(downward, volume["downwardAPI"], _default_mode(volume["downwardAPI"]))


def _default_mode(
    source: api.ProjectedVolumeSource
    | api.ConfigMapVolumeSource
    | api.SecretVolumeSource
    | api.DownwardAPIVolumeSource,
) -> int:
    mode = source.get("defaultMode")
    return DEFAULT_MODE if mode is None else mode


async def _projected_files(
    downward: DownwardApiSource, source: api.VolumeProjection, mode: int, find: Find, issue: IssueToken
) -> Files:
    namespace = downward.pod["metadata"]["namespace"]
    if not source:  # Validation allows a source without a kind.
        return {}
    (kind,) = source
    if kind == "serviceAccountToken":
        token = source["serviceAccountToken"]
        try:
            return {token["path"]: File((await issue(token)).encode(), mode)}
        except (StatusError, ServerUnreachableError) as error:
            raise VolumeError(f"failed to fetch token: {error}") from error
    if kind == "downwardAPI":
        return _downward_files(downward, source["downwardAPI"], mode)
    if kind == "configMap":
        return await _config_map_files(namespace, source["configMap"], mode, find)
    if kind == "secret":
        return await _secret_files(namespace, source["secret"].get("name") or "", source["secret"], mode, find)
    raise VolumeError(f"the source {kind} is not supported")


def _select_anchors(source: api.ClusterTrustBundleProjection, bundles: list[api.ClusterTrustBundle]) -> bytes:
    """Returns the distinct certificates of the selected bundles. Upstream: pkg/kubelet/clustertrustbundle."""
    from apiserver.objects.kinds.certificates import x509  # noqa: PLC0415 - cryptography is slow to load

    if "name" in source:
        selected = [bundle for bundle in bundles if bundle["metadata"]["name"] == source["name"]]
        problem = (
            f'while getting ClusterTrustBundle: clustertrustbundle.certificates.k8s.io "{source["name"]}" not found'
        )
    else:
        selector = label_selector_of(source.get("labelSelector"))  # Without one, no bundle matches.
        of_signer = [bundle for bundle in bundles if bundle["spec"].get("signerName") == source.get("signerName")]
        selected = [bundle for bundle in of_signer if selector.matches(bundle["metadata"].get("labels"))]
        problem = "combination of signerName and labelSelector matched zero ClusterTrustBundles"
    if not selected and not source.get("optional"):
        raise VolumeError(problem)
    anchors = {block.content for bundle in selected for block in x509.pem_blocks(bundle["spec"]["trustBundle"])}
    return x509.encode_certificates(sorted(anchors))  # A kubelet shuffles them.


def _credential_files(source: api.PodCertificateProjection, credential: Credential, mode: int) -> Files:
    if credential.problem:
        raise VolumeError(credential.problem)
    contents = (
        (source.get("credentialBundlePath"), credential.key + credential.chain),
        (source.get("keyPath"), credential.key),
        (source.get("certificateChainPath"), credential.chain),
    )
    return {path: File(content, mode) for path, content in contents if path}


async def _config_map_files(namespace: str, source: _ConfigMapSource, mode: int, find: Find) -> Files:
    name = source.get("name") or ""
    config_map = await find(api.CONFIG_MAPS, namespace, name)
    if config_map is None:
        if source.get("optional"):
            return {}
        raise VolumeError(f'configmap "{name}" not found')
    data = {key: text.encode() for key, text in (config_map.get("data") or {}).items()}
    data |= {key: b64decode(encoded) for key, encoded in (config_map.get("binaryData") or {}).items()}
    return _select_keys("configmap references non-existent config key", data, source, mode)


async def _secret_files(namespace: str, name: str, source: _SecretSource, mode: int, find: Find) -> Files:
    secret = await find(api.SECRETS, namespace, name)
    if secret is None:
        if source.get("optional"):
            return {}
        raise VolumeError(f'secret "{name}" not found')
    data = {key: b64decode(encoded) for key, encoded in (secret.get("data") or {}).items()}
    return _select_keys("references non-existent secret key", data, source, mode)


def _select_keys(problem: str, data: Mapping[str, bytes], source: _ConfigMapSource | _SecretSource, mode: int) -> Files:
    if not source.get("items"):
        return {key: File(content, mode) for key, content in data.items()}
    files = {}
    for selected in source["items"]:
        if selected["key"] in data:
            files[selected["path"]] = File(data[selected["key"]], selected.get("mode", mode))
        elif not source.get("optional"):
            raise VolumeError(f"{problem}: {selected['key']}")
    return files


def _downward_files(
    downward: DownwardApiSource, source: api.DownwardAPIVolumeSource | api.DownwardAPIProjection, mode: int
) -> Files:
    return {file["path"]: File(_field(downward, file), file.get("mode", mode)) for file in source.get("items") or ()}


def _field(downward: DownwardApiSource, file: api.DownwardAPIVolumeFile) -> bytes:
    try:
        if "fieldRef" in file:
            return field_value(downward, file["fieldRef"]["fieldPath"]).encode()
        reference = file["resourceFieldRef"]
        return resource_value(
            downward, find_container(downward.pod, reference.get("containerName", "")), reference
        ).encode()
    except ValueError as error:
        raise VolumeError(str(error)) from None
