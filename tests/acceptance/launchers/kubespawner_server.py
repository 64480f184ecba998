"""Starts a user's server with KubeSpawner, and polls it as JupyterHub does until it has stopped."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from jupyterhub.objects import Hub
from kubespawner import KubeSpawner


async def main() -> None:
    user = SimpleNamespace(name="ada", escaped_name="ada", id=1, url="/user/ada/")
    spawner = KubeSpawner(user=user, hub=Hub(), namespace="default", api_token="token", oauth_client_id="ada")
    await spawner.start()
    print("started:", await spawner.poll(), flush=True)
    while (exit_code := await spawner.poll()) is None:  # noqa: ASYNC110 - polling is the interface of spawners
        await asyncio.sleep(0.1)
    print("stopped:", exit_code, flush=True)


if __name__ == "__main__":
    asyncio.run(main())
