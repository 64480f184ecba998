"""Defaults, validation, accepted names and served versions of CustomResourceDefinition (apiextensions.k8s.io/v1)."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.objects.kinds.apiextensions.crd_status import Names, accept_names
from apiserver.objects.kinds.apiextensions.custom_resource_definition import RESOURCE as CRDS
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.custom.resources import declare_custom
from apiserver.objects.kinds.decoding import decode_object
from apiserver.objects.meta import deep_copy, is_condition_true
from tests.apiserver.objects.kinds.cases import defaults, error_messages
from tests.apiserver.server.customresources.conftest import make_crd, version

NOW = "2026-01-01T00:00:00Z"


def created(body: Any) -> Any:
    """Returns the CRD as it is stored after a create request."""
    body = deep_copy(body)
    decode_object(body, CRDS.schema, "v1", "CustomResourceDefinition")
    CRDS.defaults(body)
    CRDS.prepare_create(body)
    return CRDS.as_stored(body)


def errors_of(body: Any) -> list[str]:
    return error_messages(CRDS.validate(created(body)))


def with_schema(**properties: Any) -> Any:
    schema = {"type": "object", "properties": properties}
    return make_crd({**version(), "schema": {"openAPIV3Schema": schema}})


def test_a_list_of_item_schemas_is_rejected_whatever_it_contains():
    """kube-apiserver 1.34.3 reads null as an empty schema, and cannot decode a boolean."""
    (error,) = errors_of(with_schema(sizes={"type": "array", "items": [None]}))
    assert error.endswith("properties[sizes].items: Forbidden: items must be a schema object and not an array")
    with pytest.raises(StatusError, match="cannot unmarshal bool") as rejected:
        created(with_schema(sizes={"type": "array", "items": [True]}))
    assert rejected.value.code == 400


def test_defaults():
    body = created(make_crd())
    assert body["spec"]["names"] == {
        "plural": "widgets",
        "kind": "Widget",
        "singular": "widget",
        "listKind": "WidgetList",
    }
    assert body["spec"]["conversion"] == {"strategy": "None"}
    assert body["status"] == {
        "conditions": None, "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": ["v1"]
    }  # fmt: skip
    assert CRDS.validate(body) == []


@pytest.mark.parametrize(
    ("body", "errors"),
    [
        (make_crd(scope="Galaxy"), ['spec.scope: Unsupported value: "Galaxy": supported values: "Cluster", "Namespaced"']),
        (
            make_crd(group="ex"),
            ['spec.group: Invalid value: "ex": should be a domain with at least one dot'],
        ),
        (
            {**make_crd(), "metadata": {"name": "other.ex.io"}},
            ['metadata.name: Invalid value: "other.ex.io": must be spec.names.plural+"."+spec.group'],
        ),
        (
            make_crd(names={"listKind": "Widget"}),
            ['spec.names.listKind: Invalid value: "Widget": kind and listKind may not be the same'],
        ),
        (
            make_crd(conversion={"strategy": "Webhook"}),
            [
                "spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook",
                "spec.conversion.conversionReviewVersions: Required value",
            ],
        ),
        (
            make_crd({**version(), "schema": {}}),
            ["spec.versions[0].schema.openAPIV3Schema: Required value"],
        ),
        (
            make_crd(preserveUnknownFields=True),
            [
                "spec.preserveUnknownFields: Invalid value: true: must be false in order to use defaults in the schema",
                "spec.preserveUnknownFields: Invalid value: true: cannot set to true, set "
                "x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead"
            ],
        ),
        (
            make_crd(version(subresources={"scale": {"specReplicasPath": "spec.x", "statusReplicasPath": ".spec.y"}})),
            [
                'spec.subresources.scale.specReplicasPath: Invalid value: "spec.x": must be a simple json path '
                "starting with .",
                'spec.subresources.scale.statusReplicasPath: Invalid value: ".spec.y": should be a json path '
                "under .status",
            ],
        ),
        (
            make_crd(version(additionalPrinterColumns=[{"name": "X", "type": "text", "jsonPath": "x"}])),
            [
                'spec.additionalPrinterColumns[0].type: Invalid value: "text": must be one of '
                "boolean,date,integer,number,string",
                'spec.additionalPrinterColumns[0].JSONPath: Invalid value: "x": must be a simple json path starting with .',
            ],
        ),
        (
            make_crd(version(selectableFields=[{"jsonPath": ".spec.nothing"}, {"jsonPath": ".metadata.name"}])),
            [
                'spec.selectableFields[0].jsonPath: Invalid value: ".spec.nothing": is an invalid path: does '
                "not refer to a valid field",
                'spec.selectableFields[1].jsonPath: Invalid value: ".metadata.name": is an invalid path: does '
                "not refer to a valid field",
            ],
        ),
        (
            make_crd(version(deprecationWarning="x")),
            ['spec.versions[0].deprecationWarning: Invalid value: "x": can only be set for deprecated versions'],
        ),
        (
            with_schema(size={"type": "integer", "default": "x"}),
            [
                "spec.validation.openAPIV3Schema.properties[size].default: Invalid value: \"string\":  in body must be "
                'of type integer: "string"'
            ],
        ),
        (
            with_schema(spec={"type": "object", "default": {"x": 1}, "properties": {"a": {"type": "integer"}}}),
            [
                "spec.validation.openAPIV3Schema.properties[spec].default: Invalid value: {\"x\":1}: must not have "
                "unknown fields"
            ],
        ),
        (
            with_schema(spec={"properties": {"a": {"type": "string"}}}),
            [
                "spec.validation.openAPIV3Schema.properties[spec].type: Required value: must not be empty for "
                "specified object fields"
            ],
        ),
    ],
    ids=lambda value: str(value)[:40],
)  # fmt: skip
def test_invalid_crds_are_rejected(body, errors):
    assert errors_of(body) == errors


def test_exactly_one_version_must_be_the_storage_version():
    for versions in ((version("v1"), version("v2")), (version("v1", storage=False),)):
        assert errors_of(make_crd(*versions))[0].endswith("must have exactly one version marked as storage version")


def test_schemas_of_list_items_lose_unknown_fields_silently():
    body = with_schema(list={"type": "array", "items": {"type": "object", "bogus": 1, "properties": {}}})
    assert decode_object(body, CRDS.schema, "v1", "CustomResourceDefinition") == []
    assert "bogus" not in str(body)
    body = with_schema(list={"type": "array", "items": {"type": 5}})
    with pytest.raises(
        StatusError, match="cannot unmarshal number into Go struct field JSONSchemaProps.type of type string"
    ):
        decode_object(body, CRDS.schema, "v1", "CustomResourceDefinition")


def update_errors(old: Any, **spec: Any) -> list[str]:
    """Returns the errors of an update that changes these fields of the spec."""
    body = deep_copy(old)
    body["spec"].update(spec)
    CRDS.prepare_update(body, old)
    validate_change = CRDS.validate_change
    assert validate_change is not None
    return error_messages(validate_change(body, old))


def test_scope_kind_and_plural_cannot_change_once_established():
    old = created(make_crd())
    old["status"] = accept_names(old, Names(), NOW)
    assert is_condition_true(old, "Established")
    names = old["spec"]["names"]
    assert update_errors(old, scope="Cluster") == ['spec.scope: Invalid value: "Cluster": field is immutable']
    assert update_errors(old, names={**names, "kind": "Gadget"}) == [
        'spec.names.kind: Invalid value: "Gadget": field is immutable'
    ]
    assert update_errors(old, names={**names, "plural": "gadgets"}) == [
        'spec.names.plural: Invalid value: "gadgets": field is immutable'
    ]
    assert update_errors(old, names={**names, "shortNames": ["w"]}) == []


def test_updates_reject_only_new_errors_of_a_schema():
    old = created(with_schema(spec={"properties": {"a": {"type": "string"}}}))  # not structural
    old["status"] = accept_names(old, Names(), NOW)
    assert update_errors(old, names={**old["spec"]["names"], "shortNames": ["w"]}) == []
    worse = with_schema(spec={"properties": {"a": {"type": "string"}, "b": {}}})["spec"]["versions"]
    assert [error.partition(":")[0] for error in update_errors(old, versions=worse)] == [
        "spec.validation.openAPIV3Schema.properties[spec].properties[b].type"
    ]


def test_names_of_other_crds_are_not_accepted():
    first = created(make_crd(names={"shortNames": ["w", "wd"]}))
    first["metadata"]["uid"] = "1"
    taken = Names()
    first["status"] = accept_names(first, taken, NOW)
    second = created(make_crd(plural="wires", names={"shortNames": ["wd", "wi"], "kind": "Widget"}))
    status = accept_names(second, taken, NOW)
    assert status["acceptedNames"] == {"plural": "wires", "kind": ""}  # the others belong to `first`
    assert [(each["type"], each["status"]) for each in status["conditions"]] == [
        ("NamesAccepted", "False"),
        ("Established", "False"),
    ]
    assert accept_names(second, Names(), NOW)["acceptedNames"]["shortNames"] == ["wd", "wi"]


def test_unchanged_conditions_keep_their_transition_time():
    first = created(make_crd())
    first["status"] = accept_names(first, Names(), NOW)
    again = accept_names(first, Names(), "2027-01-01T00:00:00Z")
    assert again == first["status"]


def test_unknown_formats_cause_warnings():
    body = created(with_schema(
        a={"type": "string", "format": "date-time"},
        b={"type": "array", "items": {"type": "string", "format": "color"}},
        format={"type": "string", "format": "color"},
        c={"type": "integer", "format": "int16"},
    ))  # fmt: skip
    warn = CRDS.warn
    assert warn is not None
    assert warn(body, body) == []
    assert sorted(warn(body, None)) == ['unrecognized format "color"', 'unrecognized format "int16"']


def test_versions_are_sorted_as_in_kubernetes():
    names = ("v1", "v2beta1", "v10", "foo", "v1alpha1", "v11beta2")
    body = created(make_crd(*(version(name, storage=name == "v1") for name in names)))
    body["status"] = accept_names(body, Names(), NOW)
    assert [each.version for each in declare_custom(body)] == ["v10", "v1", "v11beta2", "v2beta1", "v1alpha1", "foo"]


def test_a_second_crd_for_a_kind_is_not_served():
    """Two API servers can each accept one of the CRDs concurrently."""
    resources = []
    for plural in ("widgets", "wires"):
        body = created(make_crd(plural=plural, names={"kind": "Widget"}))
        body["status"] = accept_names(body, Names(), NOW)
        resources += declare_custom(body)
    joined = catalog.with_custom_resources(resources)
    assert [each.plural for each in joined.resources("ex.io")] == ["widgets"]
    assert len(joined.resources("apps")) == len(catalog.resources("apps"))


test_default_port_of_conversion_webhooks = defaults(
    "apiextensions.k8s.io/v1 customresourcedefinitions",
    (
        "spec.conversion",
        {"strategy": "Webhook", "webhook": {"clientConfig": {"service": {"name": "s", "namespace": "n"}}}},
        {"strategy": "Webhook", "webhook": {"clientConfig": {"service": {"name": "s", "namespace": "n", "port": 443}}}},
    ),
)


def test_stored_versions_include_earlier_storage_versions():
    old: dict[str, Any] = {
        "metadata": {"name": "x"},
        "spec": {"names": {"kind": "W"}, "versions": [{"name": "v1", "storage": True}]},
    }
    CRDS.defaults(old)
    CRDS.prepare_create(old)
    assert old["status"]["storedVersions"] == ["v1"]
    new = deep_copy(old)
    new["spec"]["versions"] = [{"name": "v1", "storage": False}, {"name": "v2", "storage": True}]
    CRDS.prepare_update(new, old)
    assert new["status"]["storedVersions"] == ["v1", "v2"]
    assert old["status"]["storedVersions"] == ["v1"]


def test_a_crd_without_a_conversion_webhook_may_have_an_empty_list_of_review_versions():
    crd = created(make_crd())
    crd["spec"]["conversion"]["webhook"] = {"conversionReviewVersions": []}
    assert error_messages(CRDS.validate(crd)) == []
    assert CRDS.as_stored(crd)["spec"]["conversion"] == {"strategy": "None"}


def test_an_empty_conversion_webhook_does_not_raise_the_generation():
    crd, old = created(make_crd()), created(make_crd())
    crd["spec"]["conversion"]["webhook"] = {"conversionReviewVersions": []}
    assert not CRDS.generation_changed(crd, old)


def test_an_empty_list_of_conditions_is_stored_as_it_is():
    crd = created(make_crd())
    crd["status"]["conditions"] = []
    assert CRDS.as_stored(crd)["status"]["conditions"] == []
