"""A deleted CRD leaves nothing in memory: its schema may have a megabyte, and CRDs come and go."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Iterator
from weakref import ref

import pytest

from tests.apiserver.server.customresources.conftest import APPLY, CRDS, WIDGETS, Api, make_crd, version, widget
from tests.helpers.waiting import WAIT_S

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


@pytest.fixture
def no_collector(small_heap: None) -> Iterator[None]:
    """Disables the garbage collector. Reference counting must suffice, as it skips old objects (gc_tuning.py)."""
    gc.collect()
    gc.disable()
    yield
    gc.enable()


async def test_a_deleted_crd_is_freed(api: Api, no_collector: None) -> None:
    crd = make_crd(version("v1"), version("v2", storage=False))
    await api.declare(crd)
    await api.create(WIDGETS, widget(size=2))
    await api.patch(f"{WIDGETS}/a?fieldManager=me&force=true", widget(size=3), APPLY)
    for path in (WIDGETS, WIDGETS.replace("v1", "v2"), "/openapi/v2", "/openapi/v3", "/openapi/v3/apis/ex.io/v1"):
        await api.get(path)
    await api.get(WIDGETS, Accept=TABLE)
    watch = await api.session.get(f"{api.server.url}{WIDGETS}?watch=1")
    await watch.content.readline()
    registry = api.server.registry
    resource = registry.catalog.find("ex.io", "v1", "widgets")
    assert resource is not None
    kept = {
        "resource": ref(resource),
        "schema": ref(resource.schema.decode),
        "rules": ref(resource.defaults.__self__),  # type: ignore[attr-defined]
        "cache": ref(await registry.cache(resource)),
    }
    del resource
    assert (await api.call("DELETE", f"{CRDS}/widgets.ex.io"))[0] == 200
    await api.until("widgets.ex.io", lambda found: found is None)
    watch.close()
    await api.wait_for_status(404, WIDGETS)
    await api.get("/openapi/v2")
    async with asyncio.timeout(WAIT_S):
        while any(each() is not None for each in kept.values()):  # noqa: ASYNC110 - some tasks end a little later
            await asyncio.sleep(0)
