"""Request matchers, for fault rules and for queries of the request log.

    verb="create", resource="jobs"                     POST of a job
    resource="pods/status", namespace="shop"           everything done to the status of the pods there
    resource="deploy"                                  a resource has all the names that kubectl accepts
    resource="widgets.example.com", name="blue-*"      `*` is a wildcard in every field
    user_agent="my-operator"                           the client my-operator, in any version
    user="system:serviceaccount:shop:*"                the clients that authenticate as these users

As in RBAC rules, "pods" does not cover "pods/status", and "pods/*" covers pods and all their subresources. A matcher without
fields covers every request, including those for discovery and /version, which name no resource.

The cluster's own scheduler, controllers and nodes are covered only if `user_agent` or `user` names them.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from difflib import get_close_matches
from typing import Literal, TypedDict, get_args

from apiserver.objects.kinds import Catalog
from apiserver.server.fault_injection.contents import sent_name
from apiserver.server.http import Request, RequestInfo

Verb = Literal["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"]
VERBS = get_args(Verb)
OWN_VERSION = "/kvcluster/"
"""The marker in the user agents of built-in components, such as "kube-controller-manager/kvcluster/job-controller"."""


class Match(TypedDict, total=False):
    """Keyword arguments that select requests.

    By default all requests match, except those of the cluster's own components. `*` is a wildcard in every field.
    """

    verb: Literal[Verb, "*", "delete*"]
    """get, list, watch, create, update, patch, delete or deletecollection."""
    resource: str
    """`NAME[.GROUP][/SUBRESOURCE]`, such as "pods", "deploy", "pods/status" or "sites.example.com"."""
    subresource: str
    """Another way to name a subresource, such as "status"."""
    namespace: str
    """The namespace of the object."""
    name: str
    """The name of the object. A fault for a create without a name is matched against its generateName."""
    user_agent: str
    """The client's User-Agent, with or without its version."""
    user: str
    """The name of the authenticated user, such as "system:serviceaccount:shop:operator"."""


def is_builtin_component(user_agent: str) -> bool:
    """Returns whether a request comes from the cluster's own scheduler, controllers or nodes."""
    return OWN_VERSION in f"{user_agent}/"


class RequestMatcher:
    """A compiled `Match`. Raises ValueError for an unknown verb, and for a resource that is not served."""

    __slots__ = (
        "description", "needs_object_name", "_agent", "_name", "_namespace", "_resource", "_subresource", "_user", "_verb",
    )  # fmt: skip

    def __init__(
        self,
        catalog: Catalog,
        *,
        verb: str = "",
        resource: str = "",
        subresource: str = "",
        namespace: str = "",
        name: str = "",
        user_agent: str = "",
        user: str = "",
    ) -> None:
        plural, _, suffix = resource.partition("/")
        if suffix and subresource:
            raise ValueError(f"resource {resource!r} already names a subresource; omit subresource={subresource!r}")
        if verb and "*" not in verb and verb not in VERBS:
            raise ValueError(f"unknown verb {verb!r}; expected one of {', '.join(VERBS)}")
        if plural and "*" not in plural:
            plural = _find_plural(plural, catalog)
        fields = {
            "verb": verb, "resource": resource, "subresource": subresource, "namespace": namespace, "name": name,
            "user_agent": user_agent, "user": user,
        }  # fmt: skip
        self.description = ", ".join(f"{field}={value!r}" for field, value in fields.items() if value) or "any request"
        self.needs_object_name = bool(name)
        """Whether the matcher needs the name of the object."""
        self._verb = _compile(verb)
        self._resource = _compile(plural)
        self._subresource = _compile(suffix or subresource)
        self._namespace = _compile(namespace)
        self._name = _compile(name)
        self._agent = _compile(user_agent)
        self._user = _compile(user)

    def covers(self, info: RequestInfo, user: str, user_agent: str, read_name: Callable[[], str]) -> bool:
        """Returns whether a request matches.

        `read_name` returns the object's name. It is called lazily, since it may decode a body.
        """
        if self._agent is None:
            if self._user is None and is_builtin_component(user_agent):
                return False
        elif not self._agent(user_agent) and not self._agent(user_agent.partition("/")[0]):
            return False
        if self._user is not None and not self._user(user):
            return False
        if self._verb is not None and not (info.version and self._verb(info.verb)):
            return False
        if self._resource is not None and not (
            self._resource(info.resource) or self._resource(f"{info.resource}.{info.group}")
        ):
            return False
        if self._subresource is not None:
            if not self._subresource(info.subresource):
                return False
        elif self._resource is not None and info.subresource:
            return False
        if self._namespace is not None and not self._namespace(info.namespace):
            return False
        return self._name is None or self._name(read_name())

    def covers_request(self, request: Request) -> bool:
        """Returns whether a request matches. If `needs_object_name` is true, the body of a create must have been read."""
        agent = request.headers.get("user-agent", "")
        return self.covers(request.info, request.user.name, agent, lambda: sent_name(request))


def _compile(pattern: str) -> Callable[[str], bool] | None:
    """Compiles a wildcard pattern. Returns None for the empty pattern, which matches everything."""
    if not pattern:
        return None
    if "*" not in pattern:
        return pattern.__eq__
    expression = re.compile(".*".join(re.escape(literal) for literal in pattern.split("*")), re.DOTALL)
    return lambda value: expression.fullmatch(value) is not None


def _find_plural(name: str, catalog: Catalog) -> str:
    """Resolves any name that kubectl accepts to the resource's plural. Raises ValueError with suggestions."""
    known: dict[str, str] = {}
    for resource in catalog.resources():
        known[f"{resource.plural}.{resource.group}"] = f"{resource.plural}.{resource.group}"
        for alias in (resource.kind.lower(), resource.singular, *resource.short_names):
            known.setdefault(alias, resource.plural)
        known[resource.plural] = resource.plural
    if name.lower() in known:
        return known[name.lower()]
    suggestions = dict.fromkeys(known[similar] for similar in get_close_matches(name.lower(), known, n=3))
    hint = f"Did you mean {' or '.join(suggestions)}?" if suggestions else "`kubectl api-resources` lists them."
    raise ValueError(f"no resource {name!r} is served. {hint} Write {name + '*'!r} for one that will be served later")
