"""An apply turns its configuration into the new object, but needs it again if another client is faster."""

from __future__ import annotations

from typing import Any

from tests.apiserver.server.http.conftest import Http

SECRETS = "/api/v1/namespaces/default/secrets"


async def test_an_apply_that_loses_the_race_to_create_owns_only_what_it_has_sent(http: Http, monkeypatch):
    kv = http.server._kv
    put_if = kv.put_if

    async def put_after_rival(key: bytes, *arguments: Any, **options: Any):
        if key.endswith(b"/secrets/default/a"):
            monkeypatch.undo()
            await http.call("POST", SECRETS, {"metadata": {"name": "a"}})
        return await put_if(key, *arguments, **options)

    monkeypatch.setattr(kv, "put_if", put_after_rival)
    config = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "data": {"key": "YQ=="}}
    path = f"{SECRETS}/a?fieldManager=slow"
    status, secret, _ = await http.call("PATCH", path, config, Content_Type="application/apply-patch+yaml")
    assert status == 200, secret
    assert secret["metadata"]["managedFields"][0]["fieldsV1"] == {"f:data": {"f:key": {}}}
