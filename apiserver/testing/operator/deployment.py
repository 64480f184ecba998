"""Finds the Deployment whose pod the operator's process replaces.

A cluster may have other Deployments, such as those that the operator acts on. What sets an operator apart is that it
needs rights. So the candidates are the Deployments whose ServiceAccount is bound to a role, and that no object owns.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from apiserver.client import Client, Object
from apiserver.server.auth import service_account_user
from apiserver.server.auth.user import SERVICE_ACCOUNT_GROUP_PREFIX

NO_DEPLOYMENT = "none"
"""The name that selects no Deployment. One that has this name can be selected together with its namespace."""
BINDINGS = ("rbac.authorization.k8s.io/v1/rolebindings", "rbac.authorization.k8s.io/v1/clusterrolebindings")
OPTION = "--deployment (in Python, deployment=)"


class Choice(NamedTuple):
    """The operator's Deployment as it is stored, or None; and a sentence for the report that says so, or ""."""

    deployment: Object | None
    note: str = ""


async def choose_deployment(client: Client, name: str | None) -> Choice:
    """Returns the operator's Deployment.

    Args:
        client: An administrator's client.
        name: NAME, NAMESPACE/NAME or NO_DEPLOYMENT. None selects the only candidate, if there is one.

    Raises:
        ValueError: No Deployment has that name, several fit, or the ServiceAccount does not exist.
    """
    if name == NO_DEPLOYMENT:
        return Choice(None)
    deployments, _ = await client.list_all("apps/v1/deployments")
    if name is not None:
        fitting = [obj for obj in deployments if name in (obj["metadata"]["name"], _qualify(obj))]
        if not fitting:
            raise ValueError(f"no Deployment is named {name!r}; the cluster has {_join(deployments) or 'none'}")
    else:
        deployments = [obj for obj in deployments if not obj["metadata"].get("ownerReferences")]
        if not deployments:
            return Choice(None)
        bindings = [binding for resource in BINDINGS for binding in (await client.list_all(resource))[0]]
        fitting = [obj for obj in deployments if _is_bound(obj, bindings)]
        if not fitting:
            return Choice(
                None,
                "The operator ran as an administrator, and not as a Deployment: no role is bound to the ServiceAccount "
                f"of {_join(deployments)}. {OPTION} selects one nevertheless.",
            )
    if len(fitting) > 1:
        raise ValueError(
            f"several Deployments could be the operator's: {_join(fitting)}; "
            f'select one with {OPTION}, or "{NO_DEPLOYMENT}"'
        )
    [deployment] = fitting
    account = find_service_account(deployment)
    accounts, _ = await client.list_all("serviceaccounts", deployment["metadata"]["namespace"])
    if account not in map(_qualify, accounts):
        raise ValueError(f"the Deployment {_qualify(deployment)} needs the ServiceAccount {account}, which is missing")
    note = (
        f"The operator ran as the Deployment {_qualify(deployment)}, with the rights of the ServiceAccount {account}."
    )
    return Choice(deployment, note)


def find_service_account(deployment: Object | None) -> str:
    """Returns the ServiceAccount of a Deployment's pods, as "NAMESPACE/NAME"; "" without a Deployment."""
    if deployment is None:
        return ""
    name = deployment["spec"]["template"]["spec"].get("serviceAccountName") or "default"
    return f"{deployment['metadata']['namespace']}/{name}"


def _is_bound(deployment: Object, bindings: Iterable[Object]) -> bool:
    """Bindings for all ServiceAccounts of the cluster do not count: Kubernetes has some by default."""
    namespace, _, name = find_service_account(deployment).partition("/")
    wanted = {
        ("ServiceAccount", namespace, name),
        ("User", "", service_account_user(namespace, name).name),
        ("Group", "", SERVICE_ACCOUNT_GROUP_PREFIX + namespace),
    }
    for binding in bindings:
        for subject in binding.get("subjects") or ():
            scope = subject.get("namespace") or binding["metadata"].get("namespace")
            if (subject["kind"], scope if subject["kind"] == "ServiceAccount" else "", subject["name"]) in wanted:
                return True
    return False


def _qualify(obj: Object) -> str:
    return f"{obj['metadata']['namespace']}/{obj['metadata']['name']}"


def _join(deployments: Iterable[Object]) -> str:
    return ", ".join(map(_qualify, deployments))
