"""Type checking of the expressions in ValidatingAdmissionPolicies, reported in their status."""

from __future__ import annotations

from typing import Any

from tests.apiserver.changes import changed

POLICIES = "admissionregistration.k8s.io/v1/validatingadmissionpolicies"


def policy(name: str, group: str, resource: str, *expressions: str) -> Any:
    rule = {"apiGroups": [group], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}
    validations = [{"expression": expression} for expression in expressions]
    return {
        "metadata": {"name": name},
        "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": validations},
    }


def is_checked(obj: Any) -> bool:
    return (obj.get("status") or {}).get("observedGeneration") == obj["metadata"]["generation"]


async def test_an_unknown_field_is_reported_as_a_warning(client, run):
    run("validatingadmissionpolicy-status-controller")
    good = "object.metadata.namespace != 'x' && object.spec.template.spec.containers.all(c, c.image != '')"
    await client.create(POLICIES, policy("p", "apps", "deployments", good, "object.spec.replica > 1"))
    status = (await changed(client, POLICIES, "p", is_checked))["status"]
    (warning,) = status["typeChecking"]["expressionWarnings"]
    assert warning == {
        "fieldRef": "spec.validations[1].expression",
        "warning": "apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'replica'\n | object.spec.replica > 1\n"
        " | ...........^\n",
    }


async def test_custom_resources_are_checked_by_their_schema(client, run):
    run("validatingadmissionpolicy-status-controller")
    size = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"size": {"type": "integer"}}}}}
    names = {"plural": "shirts", "singular": "shirt", "kind": "Shirt", "listKind": "ShirtList"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": size}}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]}
    crds = "apiextensions.k8s.io/v1/customresourcedefinitions"
    await client.create(crds, {"metadata": {"name": "shirts.example.com"}, "spec": spec})
    await client.create(
        POLICIES, policy("p", "example.com", "shirts", "object.spec.size > 1", "object.spec.size == 'L'")
    )
    status = (await changed(client, POLICIES, "p", is_checked))["status"]
    (warning,) = status["typeChecking"]["expressionWarnings"]
    assert "found no matching overload for '_==_' applied to '(int, string)'" in warning["warning"]


async def test_types_are_those_of_the_openapi_schema(client, run):
    """The warnings are those of kube-controller-manager 1.34.3, which has a random number in place of the 0."""
    run("validatingadmissionpolicy-status-controller")
    expected = {
        "object.spec.containers.all(c, has(c.resources.limits))": "undefined field 'limits'",
        "object.metadata.managedFields[0].fieldsV1.a == 1": "undefined field 'a'",
        "object.metadata.__namespace__ == 1": "applied to '(string, int)'",
        "object.spec.containers + object.spec.initContainers == []": "list(Pod0.spec.initContainers.@idx))'",
        "authorizer.requestResource.check('a').allowed()": "unexpected failed resolution",
    }
    await client.create(POLICIES, policy("p", "", "pods", *expected))
    status = (await changed(client, POLICIES, "p", is_checked))["status"]
    for message, warning in zip(expected.values(), status["typeChecking"]["expressionWarnings"], strict=True):
        assert message in warning["warning"]
