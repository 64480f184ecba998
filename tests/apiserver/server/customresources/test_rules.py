"""Rules in CEL in the schema of a custom resource."""

from __future__ import annotations

import pytest

from tests.apiserver.server.customresources.conftest import WIDGETS, Api, make_crd, version, widget
from tests.helpers.repetitions import integration_after, integration_after_rows

TEXT = {"type": "string"}


def _with_rules(*rules: str, **properties):
    """A CRD whose spec has these properties and rules."""
    spec = {"type": "object", "properties": properties, "x-kubernetes-validations": [{"rule": rule} for rule in rules]}
    return make_crd(version(schema={"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}))


@pytest.mark.parametrize("name", integration_after(2, ["namespace", "return", "if", "import", "package", "const"]))
async def test_rules_can_name_fields_that_are_keywords(api: Api, name: str):
    place = {"type": "object", "nullable": True, "properties": {name: TEXT}}
    same = f"!has(self.{name}) || self.{name} == self.__{name}__"
    limit = f"!has(self.{name}) || self.{name}.size() < 3"
    inside = f"!has(self.place.{name}) || self.place.{name} == 'a'"
    await api.declare(_with_rules(same, limit, f"!has(self.place) || {inside}", **{name: TEXT}, place=place))
    await api.create(WIDGETS, widget("a"))
    await api.create(WIDGETS, widget("b", **{name: "aa", "place": {name: "a"}}))
    for spec in ({name: "aaa"}, {"place": {name: "b"}}):
        status, error = await api.call("POST", WIDGETS, widget("c", **spec))
        assert (status, error["reason"]) == (422, "Invalid")
        assert "failed rule" in error["message"]


async def test_rules_are_not_checked_if_the_schema_rejects_a_value(api: Api):
    await api.declare(_with_rules("self.mode != 'a'", mode={"type": "string", "enum": ["a", "b"]}))
    status, error = await api.call("POST", WIDGETS, widget(mode="c"))
    assert (status, error["details"]["causes"][-1]["field"]) == (422, "<nil>")
    assert "some validation rules were not checked because the object was invalid" in error["message"]
    status, error = await api.call("POST", WIDGETS, widget(mode="a"))
    assert [cause["field"] for cause in error["details"]["causes"]] == ["spec"]


@pytest.mark.parametrize(
    ("text", "status"),
    integration_after_rows(3, [("1d", 201), ("2 days", 201), ("99h", 201), ("1w", 422), ("5d", 422)]),
)
async def test_durations_in_rules_may_have_long_units(api: Api, text: str, status: int):
    await api.declare(_with_rules("self.limit < duration('100h')", limit={"type": "string", "format": "duration"}))
    assert (await api.call("POST", WIDGETS, widget(limit=text)))[0] == status
