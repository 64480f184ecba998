"""Tables of the core name modules and tests of real nodes. They are checked here, because the core's tests run without them."""

from __future__ import annotations

from pathlib import Path

import apiserver
from apiserver.features.support import IMPLEMENTED
from tests.apiserver.nodes.scenarios.test_fields import TESTED_ELSEWHERE, is_named_by_its_test


def test_each_gate_of_real_nodes_names_its_code():
    root = Path(apiserver.__file__).parent
    modules = [module for module in IMPLEMENTED.values() if module.startswith("real_nodes/")]
    assert modules
    assert [module for module in modules if not (root / module).is_file()] == []


def test_the_tests_of_real_nodes_name_their_fields():
    fields = [field for field, path in TESTED_ELSEWHERE.items() if path.startswith("real_nodes/")]
    assert fields
    assert [field for field in fields if not is_named_by_its_test(field)] == []
