"""Each change that had no feature gate appears in the release that made it, also if the versions share a process.

Sources: kube-apiserver 1.34.3, and the history of apiextensions-apiserver, apiserver, kube-openapi and cel-go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest

from apiserver.client import Object
from apiserver.features import KubernetesVersion, find_features, using_features
from apiserver.objects.kinds.admissionregistration.expressions import find_compile_error
from apiserver.server.audit.policy import AuditPolicyError, parse_policy
from tests.apiserver.server.crd_cases.cases import part_of
from tests.apiserver.server.crd_cases.player import Player
from tests.apiserver.versions.test_api import serving
from tests.helpers.repetitions import integration_after

THINGS = "/apis/example.com/v1/things"
THING = {"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}}
Probe = Callable[[Player], Awaitable[list[str]]]


def crd(schema: Object) -> Object:
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}}
    return {
        "metadata": {"name": "things.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{**version, "schema": {"openAPIV3Schema": {"type": "object", **schema}}}],
        },
    }


def errors(schema: Object, **fields: object) -> Probe:
    """Returns a probe for the error messages of a CRD, or else of an object with these fields."""

    async def probe(player: Player) -> list[str]:
        async with player.installed(crd(schema)) as result:
            if result.code == 201:
                result = await player.send({"method": "POST", "path": THINGS, "body": THING | fields})
        return [cause["message"] for cause in result.body.get("details", {}).get("causes", ())]

    return probe


def spec_errors(schema: Object, value: object) -> Probe:
    return errors({"properties": {"spec": schema}}, spec=value)


def rule(expression: str, **options: str) -> Object:
    return {"x-kubernetes-validations": [{"rule": expression, "message": "no", **options}]}


async def fields_of_status_writer(player: Player) -> list[str]:
    """Returns the top-level fields that a manager owns after it has applied a status and a label."""
    async with player.installed(crd({"properties": {"status": {"type": "object"}}})):
        await player.send({"method": "POST", "path": THINGS, "body": THING})
        body = THING | {"metadata": {"name": "a", "labels": {"a": "b"}}, "status": {}}
        request = {"method": "PATCH", "path": f"{THINGS}/a/status?fieldManager=m", "body": body}
        result = await player.send(request | {"content_type": "application/apply-patch+yaml"})
    return [" ".join(part_of(result.body, "metadata|managedFields|0|fieldsV1"))]


CHANGES: dict[str, tuple[KubernetesVersion, KubernetesVersion, Probe, str, str]] = {
    "object in a rule error": (
        "1.34", "1.35", spec_errors({"type": "object", **rule("false")}, {}),
        'Invalid value: "object": no', "Invalid value: no",
    ),
    "scalar in a rule error": (
        "1.34", "1.35", spec_errors({"type": "integer", **rule("false")}, 7),
        'Invalid value: "integer": no', "Invalid value: 7: no",
    ),
    "duplicate in a rule error": (
        "1.34", "1.35", spec_errors({"type": "object", **rule("false", reason="FieldValueDuplicate")}, {}),
        'Duplicate value: "object"', "Duplicate value",
    ),
    "name format": (
        "1.34", "1.35", spec_errors({"type": "string", "format": "k8s-short-name"}, "A"),
        "", 'Invalid value: "A": spec in body must be of type k8s-short-name: "A"',
    ),
    "name format without dashes": (
        "1.34", "1.35", spec_errors({"type": "string", "format": "k8sshortname"}, "A"),
        "", 'Invalid value: "A": spec in body must be of type k8sshortname: "A"',
    ),
    "MAC address without separators": (
        "1.35", "1.36", spec_errors({"type": "string", "format": "mac"}, "00005e005301"),
        'Invalid value: "00005e005301": spec in body must be of type mac: "00005e005301"', "",
    ),
    "price": (
        "1.36", "1.37", spec_errors({"type": "array", "items": {"type": "number", "multipleOf": 0.01}}, [19.99, 19.995]),
        "Invalid value: 19.99: spec[0] in body should be a multiple of 0.01\n"
        "Invalid value: 19.995: spec[1] in body should be a multiple of 0.01",
        "Invalid value: 19.995: spec[1] in body should be a multiple of 0.01",
    ),
    "int32": (
        "1.35", "1.36", spec_errors({"type": "integer", "format": "int32"}, 2**31),
        "", 'Invalid value: "": Checked value must be of type integer with format int32 in spec',
    ),
    "example of metadata": (
        "1.35", "1.36", errors({"properties": {"metadata": {"type": "object", "example": {"name": "a"}}}}),
        "", "Forbidden: must not specify anything other than name and generateName, but metadata is implicitly specified",
    ),
    "labels of a status write": ("1.35", "1.36", fields_of_status_writer, "f:metadata f:status", "f:status"),
}  # fmt: skip
"""{name: (the last version without a change, the first one with it, a probe, its result before, and its result after)}"""


@pytest.mark.parametrize("name", integration_after(1, CHANGES))
async def test_a_change_of_custom_resources_appears_in_its_release(name: str):
    older, newer, probe, before, after = CHANGES[name]
    async with serving(older) as old, serving(newer) as new:
        results = [await probe(Player(server.in_process_transport())) for server in (old, new)]
    assert ["\n".join(each) for each in results] == [before, after]


async def test_cost_estimates_know_the_length_of_a_name_since_1_37():
    probe = errors(rule("self.metadata.name.contains(self.metadata.name)"))
    async with serving("1.37") as new, serving("1.36") as old:
        assert await probe(Player(new.in_process_transport())) == []
        assert "estimated rule cost exceeds budget" in (await probe(Player(old.in_process_transport())))[0]


def test_match_conditions_can_sort_lists_since_1_35():
    expression = "[2, 1].sortBy(x, x) == [1, 2]"
    with using_features(find_features("1.35")):
        assert find_compile_error(expression) == ""
    with using_features(find_features("1.34")):
        assert "undeclared reference to 'sortBy'" in find_compile_error(expression)


def test_an_audit_policy_can_name_all_groups_since_1_36():
    rules = [{"level": "Metadata", "resources": [{"group": "*"}]}]
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}
    with using_features(find_features("1.36")):
        parse_policy(policy)
    with (
        using_features(find_features("1.35")),
        pytest.raises(AuditPolicyError, match="is not the name of an API group"),
    ):
        parse_policy(policy)
