"""Each gate that is on has a state, and only those who ask for a missing feature are warned."""

from __future__ import annotations

from pathlib import Path

import pytest

import apiserver
from apiserver.features import GATES, RELEASES, find_features
from apiserver.features.support import IMPLEMENTED, INVISIBLE, MISSING
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.server.admission.missing_features import RESOURCES, list_fields


def test_each_gate_that_is_on_in_some_version_has_exactly_one_state():
    declared = sorted([*IMPLEMENTED, *INVISIBLE, *MISSING])
    assert declared == sorted(name for name, gate in GATES.items() if gate.is_ever_on), "see features/support.py"


def test_each_implemented_gate_names_its_code():
    """Real nodes are an application, so tests/apiserver/real_nodes/test_named_files.py checks their gates."""
    root = Path(apiserver.__file__).parent
    in_core = {name: module for name, module in IMPLEMENTED.items() if not module.startswith("real_nodes/")}
    assert [name for name, module in in_core.items() if not (root / module).is_file()] == []


def test_an_invisible_gate_guards_nothing():
    assert [name for name in INVISIBLE if GATES[name].can_be_disabled] == []


@pytest.mark.parametrize("version", RELEASES)
def test_enabling_a_missing_gate_is_reported_even_if_its_resources_are_served(version: str):
    defaults = find_features(version)
    served = {plural for gate in GATES.values() for plural in gate.resources.split()}
    assert defaults.find_unsupported(served) == []
    enabled = {name: True for name in defaults.states if defaults.enabled[name]}
    reported = find_features(version, enabled).find_unsupported(served)
    assert sorted(reported) == sorted(f"{name}=true" for name in enabled if name in MISSING)


def test_disabling_is_reported_only_if_a_part_of_the_feature_stays():
    gates = {"KubeletPSI": False, "OpenAPIEnums": False, "SELinuxChangePolicy": False}
    assert find_features("1.34", gates).find_unsupported() == ["OpenAPIEnums=false"]


def test_the_plugin_sees_each_kind_that_has_a_field_of_a_missing_feature():
    resources = [resource for resource in catalog_of("1.37").resources() if list_fields(resource.kind)]
    assert {resource.full_name for resource in resources} == {name.partition("/")[0] for name in RESOURCES}
