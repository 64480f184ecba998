"""Validation, defaults and table rows of NetworkPolicy (networking.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, defaulted, defaults, rows, validation

test_validation = validation("""
NetworkPolicy
spec.ingress = [{"ports": [{"port": 80, "endPort": 70}, {"endPort": 3}], "from": [{}, {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["11.0.0.0/16"]}}]}]
spec.policyTypes = ["Ingress", "Odd"]
> spec.ingress[0].ports[0].endPort: Invalid value: 70: must be greater than or equal to `port`
> spec.ingress[0].ports[1].endPort: Invalid value: 3: may not be specified when `port` is not specified
> spec.ingress[0].from[0]: Required value: must specify a peer
> spec.ingress[0].from[1].ipBlock.except[0]: Invalid value: "11.0.0.0/16": must be a strict subset of `cidr`
> spec.policyTypes[1]: Unsupported value: "Odd": supported values: "Ingress", "Egress"
""")

test_accepted = accepted("""
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: np}
spec:
  podSelector: {matchLabels: {role: db}}
  policyTypes: [Ingress, Egress]
  ingress:
  - from:
    - ipBlock: {cidr: 172.17.0.0/16, except: [172.17.1.0/24]}
    - namespaceSelector: {matchLabels: {project: myproject}}
      podSelector: {matchLabels: {a: b}}
    ports: [{protocol: TCP, port: 6379}, {port: dns}]
  egress:
  - to: [{ipBlock: {cidr: 10.0.0.0/24}}]
    ports: [{protocol: TCP, port: 32000, endPort: 32768}]
""")

test_defaults = defaults(
    "networking.k8s.io/v1 networkpolicies",
    ("spec.egress", [{"ports": [{"port": 53}]}], [{"ports": [{"port": 53, "protocol": "TCP"}]}]),
)

test_rows = rows(
    "networking.k8s.io/v1 networkpolicies",
    ({"spec": {"podSelector": {}}}, ["x", "<none>", "5m"]),
)


def test_policies_with_egress_rules_apply_to_both_directions():
    policy = defaulted("networking.k8s.io/v1 networkpolicies", {"spec": {"egress": [{}]}})
    assert policy["spec"]["policyTypes"] == ["Ingress", "Egress"]
