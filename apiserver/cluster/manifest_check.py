"""Tries manifests in a new cluster, and finds what a change would break: for `apiserver try`.

    definitions, namespaces ─► quotas, limits ─► policies ─► webhooks ─► everything else ─► up to WAIT_S of the cluster's time

An object that is rejected is tried again after the others, because it may need one of them. Simulated nodes run the pods, and
every PersistentVolumeClaim gets a volume. Nothing waits in real time: the clock of the cluster is moved.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.client import (
    MANIFEST_SUFFIXES,
    STDIN,
    ManifestError,
    Object,
    find_parts,
    is_kustomization,
    read_manifest,
)
from apiserver.cluster.aio import AsyncLocalCluster
from apiserver.cluster.objects import ObjectCommands
from apiserver.diagnosis.dependents import NO_POD
from apiserver.diagnosis.progress import find_unready
from apiserver.diagnosis.readiness import name_of
from apiserver.errors import StatusError

WAIT_S = 600.0
"""The default of a Deployment's progressDeadlineSeconds."""
STEP_S = 30.0
FIRST = (
    ("Namespace", "CustomResourceDefinition"),
    ("ResourceQuota", "LimitRange", "PriorityClass"),
    ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"),
    ("ValidatingAdmissionPolicyBinding", "MutatingAdmissionPolicyBinding"),
    ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"),
)
"""Kinds that decide about other objects, in the order in which they are applied."""
CERT_MANAGER = "cert-manager.io/"
_FOR_SECRETS = re.compile("Secret|Certificate")
_MISSING = re.compile(r'(?P<kind>secret|configmap|(?<=missing: )service) "(?P<name>[^"]+)" not found')
"""The text about an object that a pod or an Ingress needs."""


class Manifest(NamedTuple):
    """file: as the user has named it; or the directory of a kustomization. object: {} if it cannot be read."""

    file: str
    object: Object

    @property
    def name(self) -> str:
        """Such as "deployment/web", or "deployment/web -n shop"; "" if it cannot be read."""
        return name_of(self.object) if self.object else ""

    def __str__(self) -> str:
        """Such as "deployment/web (deploy/shop.yaml)"."""
        return f"{self.name} ({self.file})" if self.object else self.file


class Finding(NamedTuple):
    """problem: "unreadable", "rejected", "warning" or "not ready". why: as the server, the scheduler or an event says it.

    is_mistake: False for an object that waits for one which another program creates later, such as the Secret of a certificate.
    """

    problem: str
    manifest: Manifest
    why: str
    is_mistake: bool = True


def read_manifests(sources: Iterable[Path]) -> tuple[list[Manifest], list[Finding]]:
    """Reads files, "-" for standard input, and directories with their subdirectories. Returns also what cannot be read in them.

    Raises ManifestError if a source itself cannot be read, or has no manifests.
    """
    manifests: list[Manifest] = []
    findings: list[Finding] = []
    for source in sources:
        count = len(manifests) + len(findings)
        for file in _find_files(source):
            name = "standard input" if file == STDIN else str(file)
            for found in _read(file, is_named=file == source):
                if isinstance(found, ManifestError):
                    why = str(found).removeprefix(name).lstrip(":, ")
                    findings.append(Finding("unreadable", Manifest(name, {}), why))
                else:
                    manifests.append(Manifest(name, found))
        if len(manifests) + len(findings) == count:
            raise ManifestError(f"{source}: there are no manifests ({', '.join(MANIFEST_SUFFIXES)})")
    return manifests, findings


def _read(file: Path, *, is_named: bool) -> Iterator[Object | ManifestError]:
    """is_named: whether the user has named the file itself, so that its error is raised."""
    try:
        if _is_chart(file):
            raise ManifestError(f"{file}: this is a Helm chart; try `helm template {file} | apiserver try -`")
        yield from read_manifest(file)
    except ManifestError as error:
        if is_named:
            raise
        yield error


def _is_chart(directory: Path) -> bool:
    return (directory / "Chart.yaml").is_file()


def _find_files(source: Path) -> list[Path]:
    """The files of a directory and its subdirectories; and its charts and kustomizations, except those that are parts of others."""
    if not source.is_dir():
        return [source]
    files, built = [], []
    for root, directories, names in os.walk(source):
        directory = Path(root)
        if _is_chart(directory) or is_kustomization(directory):
            built.append(directory)
            directories.clear()
            continue
        directories[:] = [name for name in directories if not name.startswith(".")]
        paths = (directory / name for name in names if not name.startswith("."))
        files += [path for path in paths if path.suffix in MANIFEST_SUFFIXES and path.is_file()]
    parts = {part for directory in built for part in find_parts(directory)}
    return sorted(files + [directory for directory in built if directory.resolve() not in parts])


async def try_manifests(cluster: AsyncLocalCluster, manifests: Sequence[Manifest]) -> list[Finding]:
    """Applies the manifests to a cluster whose clock is "manual". Returns what is wrong; empty if all is well."""
    applied, findings = await _apply(cluster, manifests)
    manifests_of = {obj["metadata"]["uid"]: manifest for manifest, obj in applied}
    for _ in range(int(WAIT_S / STEP_S)):  # also if all are ready at first: a program may crash later
        await _provide_volumes(cluster)
        await cluster.clock.advance(STEP_S)
    unready = await find_unready(cluster.client(), manifests_of)
    found = {each.object["metadata"]["uid"]: str(each.obstacle) for each in unready}
    return findings + [
        _judge(manifest, found[uid], manifests) for uid, manifest in manifests_of.items() if uid in found
    ]


def _judge(manifest: Manifest, why: str, manifests: Sequence[Manifest]) -> Finding:
    """The finding about an object that is not ready."""
    missing = _MISSING.search(why)
    is_file = missing is not None and missing["kind"] != "service"
    names = [missing["name"]] if missing else [*_texts(manifest.object["spec"]["selector"])] if NO_POD in why else []
    for maker in manifests:
        if any(_can_make(maker.object, name, is_file=is_file) for name in names):
            return Finding("warning", manifest, f"{why}; {maker} may create it", is_mistake=False)
    return Finding("not ready", manifest, why)


def _can_make(obj: Object, name: str, *, is_file: bool) -> bool:
    """Whether the object makes a program create an object of this name. is_file: whether this is a Secret or ConfigMap.

    Such are a custom resource whose name it begins with, as operators of databases do; and for Secrets and ConfigMaps: a custom
    resource for secrets or certificates that mentions it; an object with annotations of cert-manager, which creates the Secrets
    in its `tls`; and a command that mentions it.
    """
    group, metadata = obj["apiVersion"].rpartition("/")[0], obj.get("metadata") or {}
    annotations = metadata.get("annotations") or {}
    if "." in group and not group.endswith(".k8s.io"):
        is_own = f"{name}-".startswith(f"{metadata.get('name')}-")
        return is_own or (is_file and bool(_FOR_SECRETS.search(obj["kind"])) and name in _texts(obj.get("spec")))
    if not is_file:
        return False
    if any(key.startswith(CERT_MANAGER) for key in annotations):
        return name in _texts((obj.get("spec") or {}).get("tls"))
    return any(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", word) for word in _commands(obj))


def _texts(value: Any) -> Iterator[str]:
    """All texts in a value."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _texts(each)


def _commands(value: Any) -> Iterator[str]:
    """The words of all `command` and `args` in a value."""
    if isinstance(value, dict):
        for field, each in value.items():
            yield from _texts(each) if field in ("command", "args") else _commands(each)
    elif isinstance(value, list):
        for each in value:
            yield from _commands(each)


async def _apply(
    cluster: AsyncLocalCluster, manifests: Sequence[Manifest]
) -> tuple[list[tuple[Manifest, Object]], list[Finding]]:
    """Returns the stored objects with their manifests, and what the server has rejected or warned about."""
    client = cluster.client(user_agent="kubectl/kvcluster")
    commands = ObjectCommands(client, manager="kubectl")
    applied: list[tuple[Manifest, Object]] = []
    findings: dict[int, list[Finding]] = {}

    async def apply(number: int) -> None:
        manifest, found = manifests[number], findings.setdefault(number, [])
        found.clear()
        client.on_warning = lambda text: found.append(Finding("warning", manifest, text))
        try:
            applied.extend((manifest, obj) for obj in await commands.apply(manifest.object))
        except (StatusError, ManifestError, TimeoutError) as error:
            found.append(Finding("rejected", manifest, str(error)))

    ranks = {kind: rank for rank, kinds in enumerate(FIRST) for kind in kinds}
    for rank in range(len(FIRST) + 1):
        for number, manifest in enumerate(manifests):
            if ranks.get(manifest.object["kind"], len(FIRST)) == rank:
                await apply(number)
        await cluster.clock.settle()  # policies are in force, and quotas have counted
    for number in range(len(manifests)):
        if any(found.problem == "rejected" for found in findings[number]):
            await apply(number)
    return applied, [found for number in range(len(manifests)) for found in findings[number]]


async def _provide_volumes(cluster: AsyncLocalCluster) -> None:
    """Creates a volume for each claim that has none, as the provisioner of a storage class would."""
    for claim in await cluster.objects.list("persistentvolumeclaims"):
        metadata, spec = claim["metadata"], claim["spec"]
        if spec.get("volumeName"):
            continue
        reference = {"namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]}
        volume = {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]}, "accessModes": spec["accessModes"],
            "volumeMode": spec.get("volumeMode", "Filesystem"), "storageClassName": spec.get("storageClassName", ""),
            "claimRef": reference, "hostPath": {"path": "/volumes"},
        }  # fmt: skip
        name = {"name": f"pvc-{metadata['uid']}"}
        await cluster.objects.apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": name, "spec": volume})
