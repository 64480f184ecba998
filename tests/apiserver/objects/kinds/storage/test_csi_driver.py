"""Validation and table rows of CSIDriver (storage.k8s.io/v1)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from apiserver.objects.kinds.storage import csi_driver
from tests.apiserver.objects.kinds.cases import accepted, error_messages, rows, validation

test_validation = validation("""
CSIDriver
then spec.attachRequired = false
> spec.attachedRequired: Invalid value: false: field is immutable
""")

test_accepted = accepted("""
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: ebs.csi.aws.com}
spec: {attachRequired: true, podInfoOnMount: false, volumeLifecycleModes: [Persistent, Ephemeral], tokenRequests: [{audience: gcp, expirationSeconds: 3600}], fsGroupPolicy: File}
""")

test_rows = rows(
    "storage.k8s.io/v1 csidrivers",
    (
        {"spec": {"volumeLifecycleModes": ["Persistent"], "tokenRequests": [{"audience": "a"}]}},
        ["x", True, False, False, "a", False, "Persistent", "5m"],
    ),
)


def test_a_new_field_needs_one_line_each_for_its_default_rule_and_column():
    """Adds an invented field to the module."""
    field, source = "preventScheduling", Path(csi_driver.__file__).read_text()
    for place, line in (
        ('        "spec.seLinuxMount": False,\n', f'        "spec.{field}": False,\n'),
        ("    requests, in_secrets = ", f'    yield from [] if "{field}" in spec else [missing("spec.{field}")]\n'),
        ('        column("Modes"', f'        column("Prevent", "spec.{field}", type="boolean"),\n'),
    ):
        assert source.count(place) == 1
        source = source.replace(place, line + place)
    module: dict[str, Any] = {}
    exec(compile(source, csi_driver.__file__, "exec"), module)
    resource, driver = module["RESOURCE"], {"metadata": {"name": "x"}}
    resource.defaults(driver)
    assert driver["spec"].pop(field) is False
    assert error_messages(resource.validate(driver)) == [f"spec.{field}: Required value"]
    assert "Prevent" in [column.name for column in resource.columns]
