"""Finds and reads the manifests for `apiserver try`, and reports what is wrong with the files themselves."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from apiserver.client import (
    MANIFEST_SUFFIXES,
    STDIN,
    LocatedObject,
    ManifestError,
    Object,
    find_included_directories,
    is_kustomization,
    read_manifest,
)
from apiserver.diagnosis.verdicts import name_of
from kvcluster.support.shell import format_command

HELM_HOOK = "helm.sh/hook"
HELM_TESTS = frozenset(("test", "test-success", "test-failure"))
"""The hooks that only `helm test` creates. `helm template` prints them, too."""


class Manifest(NamedTuple):
    """An object and its source.

    Attributes:
        file: The path as the user gave it, or the directory of a kustomization.
        object: {} if the file is unreadable.
        line: The first line of the object; 0 if it is unreadable, or built by a kustomization.
        is_template: Whether the output of `helm template` says that it comes from a chart's directory `templates`.
    """

    file: str
    object: Object
    line: int = 0
    is_template: bool = False

    @property
    def location(self) -> str:
        """The file and the line, such as "deploy/shop.yaml:12"."""
        return f"{self.file}:{self.line}" if self.line else self.file

    @property
    def name(self) -> str:
        """The object's display name, such as "deployment/web" or "deployment/web -n shop"; "" if it is unreadable."""
        return name_of(self.object) if self.object else ""

    def __str__(self) -> str:
        """Returns the name and the location, such as "deployment/web (deploy/shop.yaml:12)"."""
        return f"{self.name} ({self.location})" if self.object else self.file


class Finding(NamedTuple):
    """A problem with a manifest.

    Attributes:
        problem: "unreadable", "duplicate", "rejected", "warning", "not ready" or "unknown".
        message: The message from the server, the scheduler or an Event.
        is_mistake: False for a warning, and if the object's readiness is unknown. An object that waits for a
            dependency that a controller creates later, such as the Secret of a certificate, gets a warning.
        is_unknown: Whether the object's readiness depends on a controller or process that this cluster does not run.
    """

    problem: str
    manifest: Manifest
    message: str
    is_mistake: bool = True
    is_unknown: bool = False


class Inputs(NamedTuple):
    """The contents of the sources.

    Attributes:
        manifests: The objects to check.
        findings: The unreadable files and documents, and a warning for each duplicate key.
        helm_tests: The test hooks of Helm charts, which are left out, as `helm install` does.
    """

    manifests: list[Manifest]
    findings: list[Finding]
    helm_tests: list[Manifest]


def read_manifests(sources: Iterable[Path]) -> Inputs:
    """Reads files, directories (recursively) and "-" for stdin. A file that several sources contain is read once.

    Raises ManifestError if a source itself is unreadable or contains no manifests.
    """
    inputs = Inputs([], [], [])
    counts: dict[Path, int] = {}
    for source in sources:
        files = _find_files(source)
        for file in files:
            if file.resolve() not in counts:
                counts[file.resolve()] = _add_file(inputs, file, is_named=file == source)
        if not any(counts[file.resolve()] for file in files):
            raise ManifestError(f"{source}: there are no manifests ({', '.join(MANIFEST_SUFFIXES)})")
    return inputs


def _add_file(inputs: Inputs, file: Path, *, is_named: bool) -> int:
    """Adds the contents of a file to `inputs`. Returns the number of its objects and errors."""
    name = "standard input" if file == STDIN else str(file)
    documents = list(_read(file, is_named=is_named))
    for document in documents:
        if isinstance(document, ManifestError):
            message = str(document).removeprefix(name).lstrip(":, ")
            inputs.findings.append(Finding("unreadable", Manifest(name, {}), message))
            continue
        is_template = "/templates/" in document.helm_source
        manifest = Manifest(name, document.object, 0 if file.is_dir() else document.line, is_template)
        if _is_helm_test(manifest.object):
            inputs.helm_tests.append(manifest)
            continue
        inputs.manifests.append(manifest)
        for duplicate in document.duplicates:
            inputs.findings.append(Finding("warning", manifest, duplicate.describe(), is_mistake=False))
    return len(documents)


def read_annotation(obj: Object, name: str) -> list[str]:
    """Returns the values in one of Helm's annotations, which are separated by commas. The object may be invalid."""
    metadata = obj.get("metadata")
    annotations = metadata.get("annotations") if isinstance(metadata, dict) else None
    values = annotations.get(name) if isinstance(annotations, dict) else None
    return [value.strip().lower() for value in values.split(",")] if isinstance(values, str) else []


def _is_helm_test(obj: Object) -> bool:
    hooks = read_annotation(obj, HELM_HOOK)
    return bool(hooks) and HELM_TESTS.issuperset(hooks)


def _read(file: Path, *, is_named: bool) -> Iterator[LocatedObject | ManifestError]:
    """Yields a file's objects and errors. If the user named the file directly (`is_named`), errors are raised."""
    try:
        if _is_chart(file):
            raise ManifestError(
                f"{file}: this is a Helm chart; try `helm template {format_command(file)} | apiserver try -`"
            )
        yield from read_manifest(file)
    except ManifestError as error:
        if is_named:
            raise
        yield error


def _is_chart(directory: Path) -> bool:
    return (directory / "Chart.yaml").is_file()


def _find_files(source: Path) -> list[Path]:
    """Returns the manifest files, charts and kustomizations under a directory.

    Directories that a kustomization includes are omitted.
    """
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
    included = {subdirectory for directory in built for subdirectory in find_included_directories(directory)}
    return sorted(files + [directory for directory in built if directory.resolve() not in included])
