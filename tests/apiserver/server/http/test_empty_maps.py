"""An empty map is not stored, and in some immutable fields it differs from none.

The codes are those of kube-apiserver 1.34.3. That of a StorageClass has changed in 1.36 (test_ungated_rules.py).
"""

from __future__ import annotations

import pytest

from tests.apiserver.server.http.conftest import CONFIGMAPS, Http
from tests.helpers.repetitions import integration_after_rows

SECRETS = "/api/v1/namespaces/default/secrets"
STORAGE_CLASSES = "/apis/storage.k8s.io/v1/storageclasses"
IMMUTABLE = {"immutable": True}


@pytest.mark.parametrize(
    ("path", "content", "field", "code"),
    integration_after_rows(
        2,
        [
            (CONFIGMAPS, IMMUTABLE, "data", 200),
            (CONFIGMAPS, IMMUTABLE, "binaryData", 422),
            (SECRETS, IMMUTABLE, "data", 422),
            (SECRETS, IMMUTABLE, "stringData", 200),
            (SECRETS, {}, "data", 200),
            (STORAGE_CLASSES, {"provisioner": "example.com/a"}, "parameters", 200),
        ],
    ),
)
async def test_an_update_that_repeats_an_empty_map(http: Http, path: str, content: dict, field: str, code: int):
    obj = {"metadata": {"name": "a"}, **content, field: {}}
    status, created, _ = await http.call("POST", path, obj)
    assert status == 201
    assert field not in created

    status, _, _ = await http.call("PUT", f"{path}/a", obj)
    assert status == code
    status, _, _ = await http.merge(f"{path}/a", obj)
    assert status == code
    status, updated, _ = await http.call("PUT", f"{path}/a", {**obj, field: None})
    assert (status, updated) == (200, created)
