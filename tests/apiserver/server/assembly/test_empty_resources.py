"""LimitRanges and ResourceQuotas take effect as soon as they are created, and until they are deleted.

This is tested because the server skips their admission plugins as long as there are no such objects.
"""

from __future__ import annotations

from typing import Any

from apiserver.config import AccessConfig
from apiserver.server.auth import ADMIN_USER
from tests.apiserver.server.assembly.conftest import Start, call

CORE = "/api/v1/namespaces/default"


async def test_the_first_and_the_last_limit_range_and_quota(start: Start):
    server = await start(AccessConfig())

    async def write(method: str, path: str, body: Any = None) -> Any:
        return (await call(server, ADMIN_USER, method, f"{CORE}/{path}", body))[1]

    async def pod_resources() -> Any:
        pod = {"metadata": {"generateName": "p-"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
        return (await write("POST", "pods", pod))["spec"]["containers"][0]["resources"]

    assert await pod_resources() == {}
    limits = [{"type": "Container", "default": {"cpu": "1"}}]
    await write("POST", "limitranges", {"metadata": {"name": "one"}, "spec": {"limits": limits}})
    assert await pod_resources() == {"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}
    await write("DELETE", "limitranges/one")
    assert await pod_resources() == {}

    quota = {"metadata": {"name": "none"}, "spec": {"hard": {"count/configmaps": "0"}}}
    quota = await write("POST", "resourcequotas", quota)
    status = {"hard": quota["spec"]["hard"], "used": {"count/configmaps": "0"}}
    await write("PUT", "resourcequotas/none/status", {**quota, "status": status})
    error = await write("POST", "configmaps", {"metadata": {"name": "c"}})
    assert error["message"].startswith('configmaps "c" is forbidden: exceeded quota: none')
    await write("DELETE", "resourcequotas/none")
    assert (await write("POST", "configmaps", {"metadata": {"name": "c"}}))["metadata"]["name"] == "c"
