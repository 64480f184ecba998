"""Explains why a server does not serve the apiVersion and kind of a manifest, and what to use instead."""

from __future__ import annotations

import re
from contextlib import suppress
from difflib import get_close_matches

from apiserver.client import Client, Discovery
from apiserver.diagnosis.known_objects import builtin_groups, builtin_kinds
from apiserver.errors import StatusError
from apiserver.features import DEFAULT_VERSION, find_removal
from apiserver.objects.meta import split_api_version

MIN_SIMILARITY = 0.85
"""How similar two names must be, from 0 to 1, for one to count as a misspelling of the other.

One wrong letter in seven passes (0.857). difflib's default of 0.6 would also take different kinds for each other, such
as RoleBinding and ClusterRoleBinding.
"""


async def explain_unserved_kind(client: Client, discovery: Discovery, api_version: str, kind: str) -> str:
    """Returns kubectl's message for a kind that `discovery` lacks in this version, followed by the cause."""
    cause = _find_cause(discovery, api_version, kind, await _read_minor_version(client))
    return f'no matches for kind "{kind}" in version "{api_version}": {cause}'


async def _read_minor_version(client: Client) -> int:
    """Returns the server's minor version, or the default one if the server does not report it."""
    with suppress(StatusError):
        if digits := re.match("[0-9]+", str((await client.raw("/version")).get("minor"))):  # may be "34+"
            return int(digits[0])
    return int(DEFAULT_VERSION.partition(".")[2])


def _find_cause(discovery: Discovery, api_version: str, kind: str, minor: int) -> str:
    group, version = split_api_version(api_version)
    if removal := find_removal(api_version, kind, minor):
        replacement = removal.replacement or _find_served_version(discovery, group, kind)
        advice = f"use {replacement}" if replacement else "this server has no replacement"
        return f"it was removed in Kubernetes 1.{removal.minor}; {advice}"
    if failure := next((line for line in discovery.failed if line.startswith(f"{api_version}: ")), None):
        return f"its API is unavailable: {failure.removeprefix(f'{api_version}: ')}"
    builtin = builtin_kinds().get(kind)
    if builtin is not None and (builtin.group, builtin.version) == (group, version):
        return f"this server (Kubernetes 1.{minor}) does not serve it; it is disabled, or needs a newer release"
    if served := _find_served_version(discovery, group, kind):
        return f"the server does not serve it in this version; use {served}"
    kinds = {resource.kind.lower(): resource.kind for resource in discovery.resources if resource.name.group == group}
    if similar := get_close_matches(kind.lower(), kinds, 1, MIN_SIMILARITY):
        return f'did you mean "{kinds[similar[0]]}"?'
    if _is_builtin_group(group):
        return f"this server (Kubernetes 1.{minor}) has no such kind"
    return "its CustomResourceDefinition is not installed; apply the CRD first"


def _find_served_version(discovery: Discovery, group: str, kind: str) -> str:
    """Returns the preferred apiVersion of a kind; "" if there is none.

    Another group counts only if `group` is built in or misspelled, because a CRD may reuse a kind such as Service.
    """
    versions = {resource.name.group: resource.api_version for resource in discovery.resources if resource.kind == kind}
    groups = get_close_matches(group, versions, 1, MIN_SIMILARITY)
    if not groups and _is_builtin_group(group):
        groups = [*versions]
    return versions[groups[0]] if groups else ""


def _is_builtin_group(group: str) -> bool:
    """Whether a group cannot belong to a CRD: Kubernetes has it, or it has no dot."""
    return "." not in group or group in builtin_groups()
