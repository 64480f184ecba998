"""Derives the minimal RBAC roles that allow all requests of an operator.

Requests within a namespace become a Role in that namespace. All others become a ClusterRole.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator

from apiserver.client import Object
from apiserver.explore.results import Exploration
from apiserver.objects.meta import encode_yaml
from apiserver.server.interception import LoggedRequest

ROLE_NAME = "operator"
PUBLIC_PATHS = re.compile(r"/(api|apis|openapi|version)(/.*)?|/(healthz|livez|readyz)")
"""The paths that Kubernetes' default roles open to every authenticated user."""
PUBLIC_RESOURCES = ("selfsubjectaccessreviews", "selfsubjectrulesreviews", "selfsubjectreviews")

Permission = tuple[str, str, str]
"""An API group, a resource or a path, and a verb."""


def format_roles(exploration: Exploration) -> str:
    """Returns the roles for the requests of all runs, as YAML documents."""
    requests = (request for run in (*exploration.references, *exploration.runs) for request in run.requests)
    return b"---\n".join(map(encode_yaml, build_roles(requests))).decode()


def build_roles(requests: Iterable[LoggedRequest]) -> list[Object]:
    """Returns a ClusterRole, and a Role for each namespace with the remaining permissions. Empty roles are omitted."""
    needed: defaultdict[str, set[Permission]] = defaultdict(set)
    for request in requests:
        needed["" if request.resource == "namespaces" else request.namespace].update(_find_permissions(request))
    everywhere = needed.pop("", set())
    scopes = {"": everywhere} | {namespace: needed[namespace] - everywhere for namespace in sorted(needed)}
    return [
        {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "Role" if namespace else "ClusterRole",
            "metadata": {"name": ROLE_NAME} | ({"namespace": namespace} if namespace else {}),
            "rules": _build_rules(permissions),
        }
        for namespace, permissions in scopes.items()
        if permissions
    ]


def _find_permissions(request: LoggedRequest) -> Iterator[Permission]:
    if not request.resource:
        if not PUBLIC_PATHS.fullmatch(request.path):
            yield "", request.path, request.verb
    elif request.resource not in PUBLIC_RESOURCES:
        resource = request.resource_path
        yield request.group, resource, request.verb
        if request.verb in ("patch", "update") and request.status == 201:  # as by a server-side apply
            yield request.group, resource, "create"
        if request.query.get("sendInitialEvents") == "true":  # informers list if a server cannot stream a list
            yield request.group, resource, "list"


def _build_rules(permissions: Iterable[Permission]) -> list[Object]:
    """Returns one rule for the resources of a group that need the same verbs, and one for each path."""
    verbs_of = defaultdict(list)
    for group, resource, verb in sorted(permissions):
        verbs_of[group, resource].append(verb)
    rules: dict[tuple[str, ...], Object] = {}
    for (group, resource), verbs in verbs_of.items():
        if resource.startswith("/"):
            rules[resource,] = {"nonResourceURLs": [resource], "verbs": verbs}
        else:
            rule = rules.setdefault((group, *verbs), {"apiGroups": [group], "resources": [], "verbs": verbs})
            rule["resources"].append(resource)
    return list(rules.values())
