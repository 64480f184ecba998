"""Manifests that `kubectl get -o yaml` has written."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from apiserver import LocalCluster, StatusError

SET_BY_SERVER = {
    "uid": "97046fa3-49bc-41f5-9a1b-02782a5e2154",
    "resourceVersion": "249",
    "managedFields": [{"manager": "kubectl", "operation": "Update", "apiVersion": "v1"}],
}


def dump(**metadata: object) -> dict:
    metadata = {"name": "settings", "creationTimestamp": "2026-03-02T09:00:00Z", **metadata}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"level": "info"}}


def test_a_cluster_starts_with_a_dump_but_apply_names_the_fields_to_remove():
    with LocalCluster(nodes=0, controllers=None, scheduler=None, apply=dump(**SET_BY_SERVER)) as kube:
        assert kube.get("configmap/settings")["data"] == {"level": "info"}
        for field in ("uid", "resourceVersion"):
            with pytest.raises(StatusError, match=f"output of `kubectl get`, remove metadata.{field}$"):
                kube.apply(dump(**{field: SET_BY_SERVER[field]}) | {"data": {"level": field}})


@pytest.mark.integration
@pytest.mark.parametrize("arguments", [["try", "dump.json"], ["run", "--apply", "dump.json", "--", "true"]])
def test_the_commands_take_a_dump(arguments, tmp_path):
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": [dump(**SET_BY_SERVER)]}))
    done = subprocess.run(
        [sys.executable, "-m", "apiserver", *arguments], cwd=tmp_path, capture_output=True, check=False
    )
    assert done.returncode == 0, done
