"""Administrative calls of the client that no command of ours uses."""

from __future__ import annotations

from kvcluster import AsyncCluster, connect


async def test_authentication_is_disabled_and_its_users_are_kept():
    async with AsyncCluster(members=1) as cluster, await connect(url := await cluster.listen()) as anonymous:
        await anonymous.user_add("root", "secret")
        await anonymous.user_grant_role("root", "root")
        await anonymous.auth_enable()
        async with await connect(url, user="root", password="secret") as root:
            await root.auth_disable()
        assert not await anonymous.auth_is_enabled()
        assert await anonymous.users() == ["root"]


async def test_the_peer_urls_of_a_member_are_replaced():
    async with AsyncCluster(members=1) as cluster:
        client = cluster.client()
        (member,) = await client.members()
        await client.member_update(member.id, ["http://127.0.0.1:1"])
        assert [list(member.peer_urls) for member in await client.members()] == [["http://127.0.0.1:1"]]
