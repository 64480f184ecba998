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
from collections.abc import Callable, Iterator, Sequence
from difflib import get_close_matches
from typing import Literal, Protocol, TypedDict, get_args

from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.server.fault_injection.contents import sent_name
from apiserver.server.http import Request, RequestInfo, is_builtin_component
from kvcluster.harness.faults.request_log import compile_pattern, describe_difference
from kvcluster.harness.faults.rules import FaultFrequency
from kvcluster.support.prefixes import find_common_prefix

Verb = Literal["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"]
VERBS = get_args(Verb)
_NAMESPACE_PATTERN = re.compile(r"[a-z0-9*-]*")
_GROUPS_WITHOUT_COLONS = ("", "apps", "batch")
"""Their names have no colon, except those of Events, and the NAME:PORT of a proxy. Elsewhere, as in RBAC, names may have one."""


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
    process: str
    """The client's process: `Operator.process`, the ID of a ServiceAccount token, or else the name of the user."""


class FaultMatch(Match, FaultFrequency, total=False):
    """Keyword arguments that select the requests into which a fault is injected, and how often.

    By default all requests match, except those of the cluster's own components. `*` is a wildcard in every string
    field.
    """


class Logged(Protocol):
    """What a matcher reads of an entry of the request log."""

    _info: RequestInfo
    user: str
    user_agent: str
    process: str

    @property
    def name(self) -> str: ...


class _UnknownResourceError(ValueError):
    def __init__(self, message: str, *, may_be_custom: bool = False) -> None:
        super().__init__(message)
        self.may_be_custom = may_be_custom


class RequestMatcher:
    """A compiled `Match`.

    Args:
        catalog: The resources that are served.
        awaits_crd: Whether the resource may be a custom resource that is served only later. The matcher then has a
            `problem` until `resolve` finds the resource.
        checks_verb: Whether the subresource must have the verb. It is false if a fault has chosen the verb, and not the user.

    Raises:
        ValueError: No request to this server can match. For example, the verb, the resource or the subresource is unknown.
    """

    __slots__ = (
        "description",
        "needs_object_name",
        "problem",
        "_agent",
        "_checks_verb",
        "_fields",
        "_name",
        "_namespace",
        "_process",
        "_resource",
        "_subresource",
        "_user",
        "_verb",
    )

    def __init__(
        self,
        catalog: Catalog,
        *,
        awaits_crd: bool = False,
        checks_verb: bool = True,
        verb: str = "",
        resource: str = "",
        subresource: str = "",
        namespace: str = "",
        name: str = "",
        user_agent: str = "",
        user: str = "",
        process: str = "",
    ) -> None:
        plural, _, suffix = resource.partition("/")
        if suffix and subresource:
            raise ValueError(f"resource {resource!r} already names a subresource; omit subresource={subresource!r}")
        self._verb = compile_pattern(verb)
        if self._verb is not None and not any(map(self._verb, VERBS)):
            raise ValueError(f"unknown verb {verb!r}; expected one of {', '.join(VERBS)}")
        if "/" in name:
            raise ValueError(
                f"name {name!r}: no name has a slash; pass name={name.rpartition('/')[2]!r}, with `resource` or `namespace`"
            )
        if not _NAMESPACE_PATTERN.fullmatch(namespace):
            raise ValueError(f"namespace {namespace!r}: a namespace has only lowercase letters, digits and hyphens")
        fields = self._fields = {
            "verb": verb,
            "resource": resource,
            "subresource": subresource,
            "namespace": namespace,
            "name": name,
            "user_agent": user_agent,
            "user": user,
            "process": process,
        }
        self.description = ", ".join(f"{field}={value!r}" for field, value in fields.items() if value) or "any request"
        self.needs_object_name = bool(name)
        """Whether the matcher needs the name of the object."""
        self._resource = compile_pattern(plural)
        self._subresource = compile_pattern(suffix or subresource)
        self._namespace = compile_pattern(namespace)
        self._name = compile_pattern(name)
        self._agent = compile_pattern(user_agent)
        self._user = compile_pattern(user)
        self._process = compile_pattern(process)
        self._checks_verb = checks_verb
        self.problem = ""
        try:
            self._find_resource(catalog)
        except _UnknownResourceError as error:
            if not awaits_crd or not error.may_be_custom:
                raise ValueError(str(error)) from None
            self.problem = str(error)

    def resolve(self, catalog: Catalog) -> None:
        """Looks for a resource that was unknown so far in a new catalog."""
        if not self.problem:
            return
        try:
            self._find_resource(catalog)
        except ValueError as error:
            self.problem = str(error)
        else:
            self.problem = ""

    def _find_resource(self, catalog: Catalog) -> None:
        """Resolves the name of the resource, and checks the fields that depend on it. Raises ValueError."""
        name, _, suffix = self._fields["resource"].partition("/")
        subresource = suffix or self._fields["subresource"]
        verb = self._fields["verb"] if self._checks_verb else ""
        if not name or "*" in name:
            if subresource:
                _check_subresource(subresource, name or "the resources", catalog.resources())
                _check_verb(verb, subresource, catalog.resources())
            return

        plural = _find_plural(name, catalog)
        resources = [
            served for served in catalog.resources() if plural in (served.plural, f"{served.plural}.{served.group}")
        ]
        if subresource:
            _check_subresource(subresource, plural.removesuffix("."), resources)
            _check_verb(verb, subresource, resources)
        # A request for a Namespace object has the name of that object as its namespace.
        has_namespace = any(resource.namespaced or resource.plural == "namespaces" for resource in resources)
        if self._fields["namespace"].strip("*") and not has_namespace:
            raise ValueError(f"{plural.removesuffix('.')} are cluster-scoped, so no request has a namespace; omit it")
        has_plain_names = any(each.group in _GROUPS_WITHOUT_COLONS and each.plural != "events" for each in resources)
        if ":" in self._fields["name"] and has_plain_names and not subresource:
            raise ValueError(f"name {self._fields['name']!r}: no name of {plural.removesuffix('.')} has a colon")
        self._resource = compile_pattern(plural)

    def _find_mismatches(
        self, info: RequestInfo, user: str, user_agent: str, process: str, read_name: Callable[[], str]
    ) -> Iterator[tuple[str, str]]:
        """Yields each field that does not match, with the request's value. `read_name` may decode a body, so it is last."""
        yield from self._find_client_mismatches(user, user_agent)
        if self._process is not None and not self._process(process):
            yield "process", process
        if self._verb is not None and not (info.version and self._verb(info.verb)):
            yield "verb", info.verb if info.version else "a request for no resource"
        if self._resource is not None and not (
            (self._resource(info.resource) or self._resource(f"{info.resource}.{info.group}"))
            and (self._subresource is not None or not info.subresource)
        ):
            yield "resource", f"{info.resource}/{info.subresource}".rstrip("/")
        if self._subresource is not None and not self._subresource(info.subresource):
            yield "subresource", info.subresource
        if self._namespace is not None and not self._namespace(info.namespace):
            yield "namespace", info.namespace
        if self._name is not None and not self._name(name := read_name()):
            yield "name", name

    def _find_client_mismatches(self, user: str, user_agent: str) -> Iterator[tuple[str, str]]:
        if self._agent is None:
            # A client that is named is not spared. `apiserver controllers` can be the operator of a test.
            if self._user is None and self._process is None and is_builtin_component(user_agent):
                yield "user_agent", user_agent
        elif not self._agent(user_agent) and not self._agent(user_agent.partition("/")[0]):
            yield "user_agent", user_agent
        if self._user is not None and not self._user(user):
            yield "user", user

    def covers_client(self, user: str, user_agent: str) -> bool:
        """Returns whether requests of this client can match."""
        return not any(self._find_client_mismatches(user, user_agent))

    def covers_request(self, request: Request) -> bool:
        """Returns whether a request matches. If `needs_object_name` is true, the body of a create must have been read."""
        client = request.user.name, request.headers.get("user-agent", ""), request.process
        return not any(self._find_mismatches(request.info, *client, lambda: sent_name(request)))

    def covers_entry(self, entry: Logged) -> bool:
        return not any(
            self._find_mismatches(entry._info, entry.user, entry.user_agent, entry.process, lambda: entry.name)
        )

    def find_differences(self, entry: Logged) -> list[str]:
        mismatches = self._find_mismatches(entry._info, entry.user, entry.user_agent, entry.process, lambda: entry.name)
        return [self._describe_mismatch(field, sent) for field, sent in mismatches]

    def _describe_mismatch(self, field: str, sent: str) -> str:
        asked = self._fields[field]
        if field == "user_agent" and not asked:
            client = sent.partition("/")[0]
            return f"faults spare the cluster's own components and commands, unless you pass user_agent={client!r}"
        if field == "verb":
            return describe_difference(asked, sent)
        asked = asked or self._fields["resource"].partition("/")[2]  # a subresource can be part of `resource`
        return describe_difference(f"the {field} {asked}", sent or "none")


def _find_plural(name: str, catalog: Catalog) -> str:
    """Resolves any name that kubectl accepts to the resource's plural. Raises _UnknownResourceError with suggestions."""
    known: dict[str, str] = {}
    for resource in catalog.resources():
        known[f"{resource.plural}.{resource.group}"] = f"{resource.plural}.{resource.group}"
        for alias in (resource.kind.lower(), resource.singular, *resource.short_names):
            known.setdefault(alias, resource.plural)
        known[resource.plural] = resource.plural
    if name.lower() in known:
        return known[name.lower()]
    similar_names = get_close_matches(name.lower(), known, n=3)
    suggestions = dict.fromkeys(known[similar].removesuffix(".") for similar in similar_names)  # the core group is ""
    hint = f"Did you mean {' or '.join(suggestions)}?" if suggestions else "`kubectl api-resources` lists them."
    message = f"no resource {name!r} is served. {hint}"
    if _may_be_custom(name.lower(), catalog):
        raise _UnknownResourceError(message, may_be_custom=True)
    raise _UnknownResourceError(f"{message} Write a custom resource as NAME.GROUP if its CRD comes later")


def _may_be_custom(name: str, catalog: Catalog) -> bool:
    """Returns whether a name that is not served can be that of a later CRD, and not a misspelled built-in resource."""
    builtins = [resource for resource in (*catalog.resources(), *catalog.disabled.values()) if not resource.is_custom]
    _, dot, group = name.partition(".")
    if dot:  # the group of a CRD must have a dot
        return "." in group and all(resource.group != group for resource in builtins)
    spellings = {spelling for resource in builtins for spelling in (resource.plural, resource.kind.lower())}
    spellings.update(short_name for resource in builtins for short_name in resource.short_names)
    # A looser measure would reject real names, such as tfjobs. A worse misspelling is found when its fault ends.
    return not any(_differs_by_one_typo(name, spelling) for spelling in spellings)


def _differs_by_one_typo(name: str, spelling: str) -> bool:
    """Returns whether two names are equal but for at most one added, omitted or wrong letter, or two swapped ones."""
    common = len(find_common_prefix([name, spelling]))
    rest, other = name[common:], spelling[common:]
    is_swapped = rest[:2] == other[:2][::-1] and rest[2:] == other[2:]
    return is_swapped or rest[1:] in (other, other[1:]) or rest == other[1:]


def _check_subresource(pattern: str, owner: str, resources: Sequence[Resource]) -> None:
    """Raises ValueError unless one of the resources has a subresource that matches. `owner` names them in the message."""
    names = {subresource.name for resource in resources for subresource in resource.subresources}
    if any(resource.is_custom for resource in resources):
        names.update(("scale", "status"))  # a CRD can get them later, and a client can ask for them without
    covers = compile_pattern(pattern)
    assert covers is not None
    if covers("") or any(map(covers, names)):
        return
    known = f"there are: {', '.join(sorted(names))}" if names else "they have none"
    raise ValueError(f"{owner} have no subresource {pattern!r}; {known}")


def _check_verb(pattern: str, subresource: str, resources: Sequence[Resource]) -> None:
    """Raises ValueError if a subresource with exactly this name has no verb that matches, in any of the resources."""
    covers = compile_pattern(pattern)
    if covers is None:
        return
    named = [
        candidate for resource in resources for candidate in resource.subresources if candidate.name == subresource
    ]
    verbs = sorted({verb for candidate in named for verb in candidate.verbs})
    if verbs and not any(map(covers, verbs)):
        raise ValueError(f"the subresource {subresource!r} has no verb {pattern!r}; its verbs are: {', '.join(verbs)}")
