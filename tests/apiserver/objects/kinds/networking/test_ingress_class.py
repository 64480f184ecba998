"""Validation, defaults and table rows of IngressClass (networking.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, defaults, rows, validation

test_validation = validation("""
IngressClass
spec.controller = "x"
> spec.controller: Invalid value: "x": must be a domain-prefixed path (such as "acme.io/foo")

IngressClass
then spec.controller = "example.com/other"
> spec.controller: Invalid value: "example.com/other": field is immutable

IngressClass
spec.parameters = {"kind": "a/b", "name": "a", "scope": "Namespace", "namespace": "A"}
> spec.parameters.kind: Invalid value: "a/b": may not contain '/'
> spec.parameters.namespace: Invalid value: "A": a lowercase RFC 1123 label must consist of lower case alphanume…
""")

test_accepted = accepted("""
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: external-lb}
spec: {controller: example.com/ingress-controller, parameters: {apiGroup: k8s.example.com, kind: IngressParameters, name: external-lb}}
""")

test_defaults = defaults(
    "networking.k8s.io/v1 ingressclasses",
    ("spec.parameters", {"kind": "P", "name": "p"}, {"kind": "P", "name": "p", "scope": "Cluster"}),
)

test_rows = rows(
    "networking.k8s.io/v1 ingressclasses",
    (
        {"spec": {"controller": "a/b", "parameters": {"apiGroup": "g.io", "kind": "P", "name": "p"}}},
        ["x", "a/b", "P.g.io/p", "5m"],
    ),
)
