"""Role-based access control: its decisions, compared with a simple search through all rules, and the reasons it gives."""

from __future__ import annotations

from random import Random

import pytest

from apiserver.server.auth import AuthorizationRequest, Decision, User, rejection, service_account_user
from apiserver.server.auth.rbac import CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES, RoleIndex
from tests.helpers.call_counter import CountedCalls
from tests.helpers.repetitions import slow_after

ADA = User("ada", groups=("dev", "system:authenticated"))


def rule(verbs, groups=(), resources=(), names=(), urls=()):
    fields = {"verbs": verbs, "apiGroups": groups, "resources": resources, "resourceNames": names}
    return {field: list(value) for field, value in {**fields, "nonResourceURLs": urls}.items() if value}


def role(name, *rules, namespace=""):
    return {"metadata": {"name": name, "namespace": namespace}, "rules": list(rules)}


def binding(name, role_kind, role_name, *subjects, namespace=""):
    subjects = [dict(zip(("kind", "name", "namespace"), each, strict=False)) for each in subjects]
    role_ref = {"kind": role_kind, "name": role_name}
    return {"metadata": {"name": name, "namespace": namespace}, "roleRef": role_ref, "subjects": subjects}


def index(roles=(), cluster_roles=(), role_bindings=(), cluster_role_bindings=(), **limits):
    role_index = RoleIndex(**limits)
    role_index.replace(ROLES, roles)
    role_index.replace(CLUSTER_ROLES, cluster_roles)
    role_index.replace(ROLE_BINDINGS, role_bindings)
    role_index.replace(CLUSTER_ROLE_BINDINGS, cluster_role_bindings)
    return role_index


# ---- decisions compared with a simple search ----

VERBS, GROUPS = ["get", "list", "*"], ["", "apps", "*"]
RESOURCES, NAMES = ["pods", "pods/log", "deployments", "*/log", "*"], ["a", "b"]
URLS = ["/healthz", "/healthz/*", "/api/*", "*", "/version"]
SUBJECTS = [("User", "ada"), ("User", "bob"), ("Group", "dev"), ("Group", "ops"), ("ServiceAccount", "bot", "n1"),
            ("ServiceAccount", "bot")]  # fmt: skip
NAMESPACES = ["n1", "n2"]


USERS = [ADA, User("bob", groups=("ops",)), service_account_user("n1", "bot"), User("eve")]


def some(random, values, least=1):
    return random.sample(values, random.randint(least, 2))


def random_rules(random):
    """Up to three rules, for resources or for paths."""
    rules = []
    for _ in range(random.randint(0, 3)):
        verbs = some(random, VERBS)
        if random.random() < 0.3:
            rules.append(rule(verbs, urls=some(random, URLS)))
        else:
            rules.append(rule(verbs, some(random, GROUPS), some(random, RESOURCES), some(random, NAMES, 0)))
    return rules


def random_bindings(random, kinds, namespace=""):
    """Up to two bindings to one of these kinds of roles."""
    return [
        binding(f"b{n}", random.choice(kinds), random.choice("rs"), *some(random, SUBJECTS, 0), namespace=namespace)
        for n in range(random.randint(0, 2))
    ]


def random_policy(random):
    """Roles and bindings, as arguments of `index`."""
    return {
        "roles": [
            role(name, *random_rules(random), namespace=each) for each in NAMESPACES for name in some(random, "rs")
        ],
        "cluster_roles": [role(name, *random_rules(random)) for name in some(random, "rs")],
        "role_bindings": [
            each for namespace in NAMESPACES for each in random_bindings(random, ["Role", "ClusterRole"], namespace)
        ],
        "cluster_role_bindings": random_bindings(random, ["ClusterRole"]),
    }


def random_requests(random):
    """Ten requests, for resources or for paths."""
    requests = []
    for _ in range(10):
        user, verb = random.choice(USERS), random.choice(["get", "list"])
        if random.random() < 0.3:
            path = random.choice(["/healthz", "/healthz/etcd", "/version", "/api/v1"])
            requests.append(AuthorizationRequest(user, verb, path=path))
            continue
        group, resource = random.choice(["", "apps"]), random.choice(["pods", "deployments"])
        namespace, name = random.choice(["", *NAMESPACES]), random.choice(["", "a", "b", "c"])
        requests.append(AuthorizationRequest(user, verb, group, resource, namespace, name, random.choice(["", "log"])))
    return requests


def search_allows(policy, access):
    """Searches all bindings, roles and rules one by one, as the documentation of RBAC describes them."""

    def is_subject(subject, binding_namespace):
        if subject["kind"] == "User":
            return subject["name"] == access.user.name
        if subject["kind"] == "Group":
            return subject["name"] in access.user.groups
        namespace = subject.get("namespace") or binding_namespace
        return bool(namespace) and access.user.name == f"system:serviceaccount:{namespace}:{subject['name']}"

    def permits(rule):
        def contains(field, value):
            return "*" in rule.get(field, ()) or value in rule.get(field, ())

        if not contains("verbs", access.verb):
            return False
        if access.path:
            return any(
                url == access.path or (url.endswith("*") and access.path.startswith(url[:-1]))
                for url in rule.get("nonResourceURLs", ())
            )
        resource = access.resource + (f"/{access.subresource}" if access.subresource else "")
        has_resource = contains("resources", resource) or (
            bool(access.subresource) and f"*/{access.subresource}" in rule.get("resources", ())
        )
        names = rule.get("resourceNames")
        return contains("apiGroups", access.group) and has_resource and (not names or access.name in names)

    def allows(binding):
        """Whether the binding applies to the user and refers to a role that permits the access."""
        namespace, reference = binding["metadata"]["namespace"], binding["roleRef"]
        is_cluster_role = reference["kind"] == "ClusterRole"
        key = reference["name"], "" if is_cluster_role else namespace
        roles = policy["cluster_roles" if is_cluster_role else "roles"]
        rules = [rule for role in roles if (role["metadata"]["name"], role["metadata"]["namespace"]) == key
                 for rule in role["rules"]]  # fmt: skip
        return any(is_subject(each, namespace) for each in binding["subjects"]) and any(map(permits, rules))

    bindings = list(policy["cluster_role_bindings"])
    if not access.path:
        bindings += [each for each in policy["role_bindings"] if each["metadata"]["namespace"] == access.namespace]
    return any(map(allows, bindings))


@pytest.mark.integration
@pytest.mark.parametrize("seeds", slow_after(1, [300, 1000]))
def test_decisions_equal_those_of_a_simple_search_through_all_rules(seeds: int):
    for seed in range(seeds):
        random = Random(seed)
        policy = random_policy(random)
        roles = index(**policy, max_indexed=random.choice([1, 1000]))
        for request in random_requests(random):
            expected = search_allows(policy, request)
            assert roles.allows(request) == roles.decide(request).allowed == expected, (seed, request)


@pytest.mark.integration
def test_an_updated_index_equals_a_new_one():
    plurals = {"roles": ROLES, "cluster_roles": CLUSTER_ROLES, "role_bindings": ROLE_BINDINGS,
               "cluster_role_bindings": CLUSTER_ROLE_BINDINGS}  # fmt: skip
    for seed in range(300):
        random = Random(seed)
        before, after, requests = random_policy(random), random_policy(random), random_requests(random)
        roles = index(**before)
        for request in requests:
            roles.allows(request)  # fills the cache of decisions
        for kind, plural in plurals.items():
            old, new = ({(obj["metadata"]["namespace"], obj["metadata"]["name"]): obj for obj in policy[kind]}
                        for policy in (before, after))  # fmt: skip
            for key in old | new:
                roles.set(plural, *key, new.get(key))
        for request in requests:
            assert roles.allows(request) == search_allows(after, request), (seed, request)


@pytest.mark.pure
def test_long_namespaces_in_a_path_are_not_cached():
    roles = index()
    with CountedCalls("apiserver.server.auth.rbac") as calls:
        for number in range(3):
            assert not roles.allows(AuthorizationRequest(ADA, "get", resource="pods", namespace=f"{number}" * 100_000))
    assert calls.names.count("_find_roles") == 1, "the roles are cached for each string"


def test_a_huge_rule_is_not_indexed():
    many = [str(number) for number in range(3000)]
    roles = index(
        cluster_roles=[role("huge", rule(many, many, many))],
        cluster_role_bindings=[binding("b", "ClusterRole", "huge", ("User", "ada"))],
    )
    assert roles.allows(AuthorizationRequest(ADA, "1", "2", "3"))
    assert not roles.allows(AuthorizationRequest(ADA, "1", "2", "pods"))


# ---- reasons and rejections ----


def test_a_decision_names_the_binding_the_role_and_the_subject():
    roles = index(
        cluster_roles=[role("reader", rule(["get"], [""], ["pods"]))],
        cluster_role_bindings=[binding("all-dev", "ClusterRole", "reader", ("Group", "dev"))],
    )
    decision = roles.decide(AuthorizationRequest(ADA, "get", resource="pods", namespace="shop"))
    assert decision == Decision(
        True, 'RBAC: allowed by ClusterRoleBinding "all-dev" of ClusterRole "reader" to Group "dev"'
    )


def test_a_role_binding_is_named_with_its_namespace():
    roles = index(
        roles=[role("reader", rule(["get"], [""], ["pods"]), namespace="shop")],
        role_bindings=[binding("b", "Role", "reader", ("ServiceAccount", "bot"), namespace="shop")],
    )
    decision = roles.decide(
        AuthorizationRequest(service_account_user("shop", "bot"), "get", resource="pods", namespace="shop")
    )
    assert decision.reason == 'RBAC: allowed by RoleBinding "b/shop" of Role "reader" to ServiceAccount "bot/shop"'


def test_a_missing_bound_role_is_named_in_the_reason():
    roles = index(cluster_role_bindings=[binding("x", "ClusterRole", "gone", ("User", "ada"))])
    decision = roles.decide(AuthorizationRequest(ADA, "get", resource="pods"))
    assert decision == Decision(False, 'RBAC: clusterrole.rbac.authorization.k8s.io "gone" not found')


def test_members_of_system_masters_may_do_everything():
    assert index().allows(AuthorizationRequest(User("x", groups=("system:masters",)), "delete", resource="nodes"))


@pytest.mark.parametrize(
    ("access", "text", "details"),
    [
        (
            AuthorizationRequest(ADA, "list", resource="pods", namespace="d"),
            'pods is forbidden: User "ada" cannot list resource "pods" in API group "" in the namespace "d"',
            {"kind": "pods"},
        ),
        (
            AuthorizationRequest(ADA, "update", "apps", "deployments", "d", "web", "scale"),
            'deployments.apps "web" is forbidden: User "ada" cannot update resource "deployments/scale" in API group '
            '"apps" in the namespace "d"',
            {"name": "web", "group": "apps", "kind": "deployments"},
        ),
        (
            AuthorizationRequest(User("<b>"), "get", resource="nodes", name="n"),
            'nodes "n" is forbidden: User "&lt;b&gt;" cannot get resource "nodes" in API group "" at the cluster scope',
            {"name": "n", "kind": "nodes"},
        ),
        (AuthorizationRequest(ADA, "get", path="/metrics"), 'forbidden: User "ada" cannot get path "/metrics"', {}),
    ],
)
def test_rejections_have_the_messages_of_kubernetes(access, text, details):
    error = rejection(access)
    assert (error.code, error.reason, error.message, error.details) == (403, "Forbidden", text, details)


def test_invalid_rules_and_subjects_grant_nothing():
    roles = index(
        cluster_roles=[{"metadata": {"name": "odd"}, "rules": [None, "x", {"verbs": None, "resources": ["pods"]}]}],
        cluster_role_bindings=[
            {"metadata": {"name": "a"}, "roleRef": None, "subjects": "ada"},
            {
                **binding("b", "ClusterRole", "odd", ("User", "ada")),
                "subjects": [None, {"kind": "User", "name": "ada"}],
            },
        ],
    )
    assert not roles.allows(AuthorizationRequest(ADA, "get", resource="pods"))
