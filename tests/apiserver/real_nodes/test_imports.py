"""The modules that the processes of real nodes load."""

from __future__ import annotations

from tests.helpers.processes import list_modules


def test_the_process_that_starts_containers_loads_few_modules():
    """Each node has one, and forks it for each container, so every module that it loads costs memory and time."""
    found = list_modules(
        "from apiserver.real_nodes.runtimes.isolation import node_init; import sys; print(*sys.modules)"
    )
    ours = {name for name in found if name.startswith("apiserver.real_nodes.runtimes.")}
    assert all(name.startswith("apiserver.real_nodes.runtimes.isolation") for name in ours)
    assert "asyncio" not in found
