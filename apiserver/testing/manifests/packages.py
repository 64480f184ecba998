"""The packages in which operators are published: Helm charts are rendered by the user's `helm`, and OLM bundles are rejected."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import lru_cache
from hashlib import sha256
from pathlib import Path
from typing import Any

import orjson

from apiserver.client import ManifestError, Manifests, Object, load_manifests
from kvcluster.support.files.user_files import read_file
from kvcluster.support.shell import format_command

RELEASE = "operator"
"""The name of the release. Most charts begin the names of their objects with it."""
INSTALL_HOOKS = frozenset(("pre-install", "post-install"))
"""The hooks that `helm install` creates. `helm template` also prints those for tests, upgrades and deletions."""
MAX_KEPT_CHARTS = 8
"""How many rendered charts a process keeps. Beyond that, helm renders the least recently used one again."""
MAX_DIGESTED_FILES = 5_000
MAX_DIGESTED_BYTES = 50 * 2**20
"""A larger chart is rendered each time. Its directory is probably a whole project, most of which .helmignore excludes."""
OLM_ADVICE = (
    "only OLM can install a bundle; pass the manifests from which it was generated, such as config/default, or the "
    "operator's Helm chart"
)
_DOCUMENT = re.compile(r"^# Source: ([^\n]*)\n(.*?)(?=^# Source: |\Z)", re.MULTILINE | re.DOTALL)
"""The path of a chart's file in the output of `helm template`, and what it has rendered."""

ServedKind = tuple[str, str]
"""An apiVersion and a kind."""


def has_chart(manifests: Manifests) -> bool:
    """Returns whether one of the sources is a Helm chart."""
    return any(_is_chart(source) for source in _list_sources(manifests))


def render_charts(
    manifests: Manifests, namespace: str, version: str, kinds: Collection[ServedKind], *, may_reuse: bool = False
) -> Manifests:
    """Replaces each Helm chart among the sources by its objects, with the chart's default values.

    Args:
        manifests: One source, or a list of sources.
        namespace: The namespace of the release.
        version: The cluster's version of Kubernetes, such as "v1.34.0". Charts choose API versions by it.
        kinds: What the cluster serves. A chart sees these kinds in `.Capabilities.APIVersions`, and also those of the CRDs in
            earlier sources and in its own directory crds/, which `helm install` creates before it renders the templates.
        may_reuse: Whether an earlier result for the same files will do. Values such as `randAlphaNum` then repeat.

    Raises:
        ManifestError: `helm` is missing, or has failed.
    """
    if not has_chart(manifests):
        return manifests
    sources: list[Any] = []
    for source in _list_sources(manifests):
        if _is_chart(source):
            served = {*kinds, *list_custom_kinds(load_manifests(sources))}
            sources += (_render_once if may_reuse else _render)(str(source), namespace, version, served)
        else:
            sources.append(source)
    return sources


def list_custom_kinds(objects: Iterable[Object]) -> list[ServedKind]:
    """Returns the kinds that the CRDs among the objects serve. The API server reports an invalid CRD later."""
    kinds = []
    for obj in objects:
        if obj["kind"] == "CustomResourceDefinition":
            with suppress(KeyError, TypeError):
                spec = obj["spec"]
                versions = [version["name"] for version in spec["versions"] if version["served"]]
                kinds += [(f"{spec['group']}/{version}", str(spec["names"]["kind"])) for version in versions]
    return kinds


def reject_bundles(manifests: Manifests) -> None:
    """Raises ManifestError if one of the sources is the directory of an OLM bundle."""
    for source in _list_sources(manifests):
        if not isinstance(source, str | Path) or not source:
            continue
        if os.path.isfile(f"{source}/metadata/annotations.yaml") and os.path.isdir(f"{source}/manifests"):
            raise ManifestError(f"{source} is an OLM bundle, and {OLM_ADVICE}")


def _list_sources(manifests: Manifests) -> list[Any]:
    if isinstance(manifests, list | tuple):
        return list(manifests)
    return [manifests]


def _is_chart(source: object) -> bool:
    if not isinstance(source, str | Path) or not source:
        return False
    if str(source).endswith((".tgz", ".tar.gz")):
        return os.path.isfile(source)
    return os.path.isfile(f"{source}/Chart.yaml")


def _render_once(chart: str, namespace: str, version: str, kinds: set[ServedKind]) -> list[Object]:
    digest = _digest_files(chart)
    if digest is None:
        return _render(chart, namespace, version, kinds)
    # The objects are kept as JSON, so that each caller gets its own.
    objects: list[Object] = orjson.loads(
        _render_as_json(digest, _find_helm(), chart, namespace, version, frozenset(kinds))
    )
    return objects


@lru_cache(MAX_KEPT_CHARTS)
def _render_as_json(
    digest: bytes, helm: str | None, chart: str, namespace: str, version: str, kinds: frozenset[ServedKind]
) -> bytes:
    """The first two arguments are only part of the cache's key."""
    return orjson.dumps(_render(chart, namespace, version, set(kinds)))


def _digest_files(chart: str) -> bytes | None:
    """Returns a digest of the names and contents of a chart's files, or None if they are too many, too large or unreadable."""
    paths = [chart] if os.path.isfile(chart) else []
    for count, (directory, _, names) in enumerate(os.walk(chart, followlinks=True)):  # helm follows links too
        paths += [os.path.join(directory, name) for name in names]
        if count + len(paths) > MAX_DIGESTED_FILES:
            return None
    digest = sha256()
    try:
        if not all(map(os.path.isfile, paths)) or sum(map(os.path.getsize, paths)) > MAX_DIGESTED_BYTES:
            return None
        for path in sorted(paths):
            digest.update(os.fsencode(os.path.abspath(path)) + sha256(read_file(Path(path))).digest())
    except OSError:  # helm reports it, unless .helmignore has the file
        return None
    return digest.digest()


def _find_helm() -> str | None:
    return shutil.which("helm") or shutil.which("helm", path=os.path.dirname(sys.executable))


def _render(chart: str, namespace: str, version: str, kinds: set[ServedKind]) -> list[Object]:
    output = _run_helm(chart, namespace, version, kinds)
    own_crds = [document for path, document in _DOCUMENT.findall(output) if _is_in_crd_directory(path)]
    if own_kinds := set(list_custom_kinds(load_manifests([f"{document}\n" for document in own_crds]))) - kinds:
        output = _run_helm(chart, namespace, version, kinds | own_kinds)
    objects = load_manifests(output + "\n")  # without a line break, it would be taken for a path
    return [obj for obj in objects if _is_installed(obj)]


def _is_in_crd_directory(path: str) -> bool:
    directories = path.split("/")[:-1]
    return "crds" in directories and "templates" not in directories


def _run_helm(chart: str, namespace: str, version: str, kinds: set[ServedKind]) -> str:
    by_hand = f"`helm template {RELEASE} {format_command(chart)} --include-crds --skip-tests --values FILE`"
    helm = _find_helm()
    if helm is None:
        raise ManifestError(
            f"{chart} is a Helm chart, but helm is not on the PATH; install it (https://helm.sh/docs/intro/install/), "
            f"or pass a file with the output of {by_hand}"
        )

    # `helm template` contacts no cluster, but it would read the user's kubeconfig.
    env = {name: value for name, value in os.environ.items() if not name.startswith(("KUBE", "HELM_KUBE"))}
    env["KUBECONFIG"] = os.devnull
    command = [helm, "template", RELEASE, os.path.abspath(chart), "--include-crds"]
    command += ["--namespace", namespace, "--kube-version", version]
    names = {name for api_version, kind in kinds for name in (api_version, f"{api_version}/{kind}")}
    command += [f"--api-versions={name}" for name in sorted(names)]
    try:
        result = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    except OSError as error:
        raise ManifestError(f"{chart} is a Helm chart, but {helm} cannot be started: {error.strerror}") from None
    if result.returncode:
        output = result.stderr.decode(errors="replace")
        reason = output.split("Error: ", 1)[-1].partition("Use --debug flag")[0].strip()
        raise ManifestError(
            f"{chart}: helm cannot render the chart: {reason or f'exit code {result.returncode}'}\n"
            f"To set values, pass a file with the output of {by_hand} in place of the chart."
        )
    return result.stdout.decode()


def _is_installed(obj: Object) -> bool:
    annotations = (obj.get("metadata") or {}).get("annotations") or {}
    if "helm.sh/hook" not in annotations:
        return True
    return any(hook.strip().lower() in INSTALL_HOOKS for hook in str(annotations["helm.sh/hook"]).split(","))
