"""Validation and table rows of ValidatingAdmissionPolicy (admissionregistration.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, rows, validation

test_validation = validation("""
ValidatingAdmissionPolicy
then status.typeChecking = {"expressionWarnings": [{}, {"fieldRef": " spec[ ", "warning": "w"}, {"fieldRef": "spec.a[0]", "warning": "w"}]}
> status.typeChecking.expressionWarnings[0].warning: Required value
> status.typeChecking.expressionWarnings[0].fieldRef: Required value
> status.typeChecking.expressionWarnings[1].fieldRef: Invalid value: "spec[": invalid JSONPath: unterminated array
""")

test_accepted = accepted("""
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: demo-policy.example.com}
spec: {failurePolicy: Fail, paramKind: {apiVersion: rules.example.com/v1, kind: ReplicaLimit}, matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments]}]}, variables: [{name: x, expression: "1"}], validations: [{expression: "object.spec.replicas <= 5", reason: Invalid, message: "no"}], auditAnnotations: [{key: high-replica-count, valueExpression: "'x'"}]}
""")

test_rows = rows(
    "admissionregistration.k8s.io/v1 validatingadmissionpolicies",
    (
        {"spec": {"validations": [{}], "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}}},
        ["x", 1, "v1/ConfigMap", "5m"],
    ),
)
