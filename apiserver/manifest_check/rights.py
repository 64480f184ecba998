"""Finds out what the containers that have started are allowed to do. They do not run here, so they may have done it.

For example, an init container of Argo CD creates the Secret that its other containers read, and Vault adds the label that
its Service selects. A container that cannot start does not count, so a pod cannot excuse its own missing volume.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from apiserver.client import Client, Object
from apiserver.diagnosis.verdicts import name_of

_RBAC = "rbac.authorization.k8s.io/v1"


class _Grant(NamedTuple):
    """A rule of RBAC that a pod has in one namespace, or in all if `namespace` is empty."""

    pod: str
    namespace: str
    rule: Object


class Rights:
    """The rights of all pods that `collect` has seen. They outlast a hook that Helm deletes after its success."""

    def __init__(self) -> None:
        self._grants: list[_Grant] = []

    async def collect(self, client: Client) -> None:
        """Adds the rights of the pods that have started a container."""
        pods, _ = await client.list_all("pods")
        pod_of = {
            (pod["metadata"]["namespace"], pod["spec"].get("serviceAccountName")): name_of(pod, "Pod")
            for pod in pods
            if _has_started(pod)
        }
        rules_of = {}
        for plural in ("roles", "clusterroles"):
            for role in (await client.list_all(f"{_RBAC}/{plural}"))[0]:
                rules_of[role["metadata"].get("namespace", ""), role["metadata"]["name"]] = role.get("rules") or ()
        for plural in ("rolebindings", "clusterrolebindings"):
            for binding in (await client.list_all(f"{_RBAC}/{plural}"))[0]:
                namespace, role = binding["metadata"].get("namespace", ""), binding["roleRef"]
                rules = rules_of.get((namespace if role["kind"] == "Role" else "", role["name"]), ())
                for account in _list_accounts(binding):
                    if account in pod_of:
                        self._grants += [_Grant(pod_of[account], namespace, rule) for rule in rules]

    def find_pod(self, verbs: Collection[str], resource: str, namespace: str) -> str:
        """Returns the name of a pod that may use one of the verbs on any object of a core resource, or ""."""
        for grant in self._grants:
            wanted = (("verbs", verbs), ("resources", [resource]), ("apiGroups", [""]))
            is_match = all({*values, "*"} & set(grant.rule.get(field) or ()) for field, values in wanted)
            if is_match and grant.namespace in ("", namespace) and not grant.rule.get("resourceNames"):
                return grant.pod
        return ""


def _has_started(pod: Object) -> bool:
    status = pod.get("status") or {}
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    return any({"running", "terminated"} & (container.get("state") or {}).keys() for container in containers)


def _list_accounts(binding: Object) -> Iterator[tuple[str, str]]:
    for subject in binding.get("subjects") or ():
        if subject["kind"] == "ServiceAccount":
            yield subject.get("namespace") or binding["metadata"].get("namespace", ""), subject["name"]
