"""Validation, defaults and table rows of priority levels and flow schemas (flowcontrol.apiserver.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, defaults, rows, validation

LEVELS = "flowcontrol.apiserver.k8s.io/v1 prioritylevelconfigurations"

test_validation = validation("""
PriorityLevelConfiguration
> spec.limited.limitResponse.queuing: Required value: must not be empty if limited.limitResponse.type is Limited

PriorityLevelConfiguration
spec = {"type": "Exempt", "limited": {}}
> spec.type: Invalid value: "Exempt": must be 'Exempt' if and only if `name` is 'exempt'
> spec.limited: Forbidden: must be nil if the type is not Limited

PriorityLevelConfiguration
spec.limited = {"borrowingLimitPercent": -1, "limitResponse": {"type": "Queue", "queuing": {"queues": 4, "handSize": 5, "queueLengthLimit": -1}}}
> spec.limited.borrowingLimitPercent: Invalid value: -1: if specified, must be a non-negative integer
> spec.limited.limitResponse.queuing.queueLengthLimit: Invalid value: -1: must be positive
> spec.limited.limitResponse.queuing.handSize: Invalid value: 5: should not be greater than queues (4)

PriorityLevelConfiguration
spec.limited = {"limitResponse": {"type": "Queue", "queuing": {"queues": 10000000, "handSize": 3}}}
> spec.limited.limitResponse.queuing.handSize: Invalid value: 3: required entropy bits of deckSize 10000000 and handSize 3 should not be greater than 60

FlowSchema
spec = {"distinguisherMethod": {"type": "ByIP"}, "matchingPrecedence": 10001}
> spec.matchingPrecedence: Invalid value: 10001: must not be greater than 10000
> spec.distinguisherMethod.type: Unsupported value: {"Type":"ByIP"}: supported values: "ByNamespace", "ByUser"
> spec.priorityLevelConfiguration.name: Required value: must reference a priority level

FlowSchema
spec.rules = [{"subjects": [{"kind": "User", "group": {"name": "a"}}, {"kind": "ServiceAccount", "serviceAccount": {"name": "*"}}], "resourceRules": [{"verbs": ["get", "fly"], "apiGroups": ["*", "apps"], "resources": ["*"], "namespaces": ["A"]}, {}], "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["healthz", "/a*", "/a/*"]}]}]
> spec.rules[0].subjects[0].user: Required value: user is required when subject kind is 'User'
> spec.rules[0].subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'
> spec.rules[0].subjects[1].serviceAccount.namespace: Required value: must specify namespace for service account
> spec.rules[0].resourceRules[0].verbs: Unsupported value: ["get","fly"]: supported values: "create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"
> spec.rules[0].resourceRules[0].apiGroups: Invalid value: ["*","apps"]: if '*' is present, must not specify other api groups
> spec.rules[0].resourceRules[0].namespaces[0]: Invalid value: "A": each member of this list must be '*' or a DNS-1123 label; a lowercase RFC 1123 label must…
> spec.rules[0].resourceRules[1].verbs: Required value: verbs must contain at least one value
> spec.rules[0].resourceRules[1].apiGroups: Required value: resource rules must supply at least one api group
> spec.rules[0].resourceRules[1].resources: Required value: resource rules must supply at least one resource
> spec.rules[0].resourceRules[1].namespaces: Required value: resource rules that are not cluster scoped must supply at least one namespace
> spec.rules[0].nonResourceRules[0].nonResourceURLs[0]: Invalid value: "healthz": must start with slash
> spec.rules[0].nonResourceRules[0].nonResourceURLs[1]: Invalid value: "/a*": wildcard can only do suffix matching
""")

test_accepted = accepted("""
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: health-for-strangers}
spec: {matchingPrecedence: 1000, priorityLevelConfiguration: {name: exempt}, rules: [{nonResourceRules: [{nonResourceURLs: [/healthz], verbs: ["*"]}], subjects: [{kind: Group, group: {name: "system:unauthenticated"}}]}]}
""")

test_defaults = defaults(
    LEVELS,
    ("spec.exempt", {}, {"nominalConcurrencyShares": 0, "lendablePercent": 0}),
    (
        "spec.limited.limitResponse",
        {"type": "Queue", "queuing": {"queues": 5}},
        {"type": "Queue", "queuing": {"queues": 5, "handSize": 8, "queueLengthLimit": 50}},
    ),
)

test_level_rows = rows(
    LEVELS,
    ({"spec": {"type": "Exempt"}}, ["x", "Exempt", "<none>", "<none>", "<none>", "<none>", "5m"]),
    (
        {"spec": {"type": "Limited", "limited": {"nominalConcurrencyShares": 30}}},
        ["x", "Limited", 30, "<none>", "<none>", "<none>", "5m"],
    ),
)
test_schema_rows = rows(
    "flowcontrol.apiserver.k8s.io/v1 flowschemas",
    (
        {"spec": {"priorityLevelConfiguration": {"name": "exempt"}, "matchingPrecedence": 1}},
        ["x", "exempt", 1, "<none>", "5m", "?"],
    ),
)
