"""The privileges that a securityContext gives the containers of a CRI runtime."""

from __future__ import annotations

import re

import pytest

from apiserver.nodes.runtime import Mount, RuntimeFailure, Security, SecurityProfile
from tests.apiserver.real_nodes.runtimes.conftest import find_user

SHOW_RIGHTS = """
import os
print("kernel settings:", "read-only" if os.statvfs("/proc/sys").f_flag & os.ST_RDONLY else "writable")
print("ids:", os.getuid(), os.getgid(), *os.getgroups())
with open("/proc/self/status") as file:
    print(*(line for line in file if line.startswith(("CapEff", "NoNewPrivs", "Seccomp:"))), sep="")
"""
MAY_CHANGE_MOUNTS = 1 << 21


@pytest.fixture(params=["root", "ordinary user"])
def user(request):
    return find_user(request.param)


@pytest.fixture
def variant(user):
    return "cri", user


@pytest.fixture
def pods(pods_of_variant):
    return pods_of_variant


async def rights(pods, security: Security) -> dict[str, str]:
    """Returns the privileges of a container, by name."""
    lines = await pods.output("python3", "-S", "-c", SHOW_RIGHTS, security=security)
    return dict(re.split(r":\s*", line, maxsplit=1) for line in lines if line)


async def test_a_container_has_the_privileges_that_kubernetes_gives_by_default(pods):
    await pods.open()
    found = await rights(pods, Security())
    assert (found["kernel settings"], found["NoNewPrivs"], found["Seccomp"]) == ("read-only", "0", "0")
    assert int(found["CapEff"], 16) & MAY_CHANGE_MOUNTS == 0


async def test_a_privileged_container_has_all_privileges(pods):
    await pods.open(is_privileged=True)
    found = await rights(pods, Security(is_privileged=True))
    assert (found["kernel settings"], int(found["CapEff"], 16) & MAY_CHANGE_MOUNTS) == ("writable", MAY_CHANGE_MOUNTS)


async def test_privileges_can_be_reduced(pods):
    await pods.open()
    reduced = Security(
        allows_privilege_escalation=False, seccomp=SecurityProfile("RuntimeDefault"), dropped_capabilities=["ALL"]
    )
    found = await rights(pods, reduced)
    assert (found["NoNewPrivs"], found["Seccomp"], int(found["CapEff"], 16)) == ("1", "2", 0)


async def test_a_group_can_be_given_without_a_user(pods):
    await pods.open()
    assert (await rights(pods, Security(group=2000, groups=[3000])))["ids"] == "0 2000 2000 3000"


async def test_files_of_all_users_of_a_container_are_removed(pods, shared):
    """An unprivileged user could not do this, because on the host they belong to subordinate UIDs."""
    (shared / "data").mkdir()
    (shared / "data").chmod(0o777)
    await pods.open()
    write = "mkdir /data/own && echo text > /data/own/file"
    await pods.output("sh", "-c", write, security=Security(user=1000), mounts=[Mount(str(shared / "data"), "/data")])
    assert (shared / "data/own/file").exists()
    await pods.runtime.remove_dir(str(shared / "data"))
    assert not (shared / "data").exists()


async def test_host_users_false_is_rejected_without_a_user_namespace(pods, user):
    """containerd 1.6 cannot give a pod a user namespace. A rootless node has one for all of its pods."""
    if user == 0:
        with pytest.raises(RuntimeFailure, match="runtime does not support user namespaces"):
            await pods.open(needs_user_namespace=True)
    else:
        await pods.open(needs_user_namespace=True)
