"""On a host without user namespaces, the rule `run` names the remedy for that host."""

from types import SimpleNamespace

import pytest

from apiserver import find_run_obstacle
from apiserver.sandbox import remedies
from apiserver.testing.processes import obstacles

UBUNTU = {"kernel.apparmor_restrict_unprivileged_userns": "1"}


@pytest.mark.parametrize(
    ("system", "sysctls", "is_container", "remedy"),
    [
        ("linux", UBUNTU, False, "run `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`."),
        ("linux", {}, True, "them, start the container with `--security-opt seccomp=unconfined"),
        ("linux", UBUNTU, True, "=0` on the container's host, and start the container"),
        ("darwin", {}, False, "Run the tests on Linux"),
    ],
)
def test_the_remedy_fits_the_host(monkeypatch, tmp_path, system, sysctls, is_container, remedy):
    monkeypatch.setattr(obstacles, "find_host_pod_obstacle", lambda: "Operation not permitted")
    monkeypatch.setattr(remedies, "sys", SimpleNamespace(platform=system))
    monkeypatch.setattr(remedies, "_read_sysctl", lambda name: sysctls.get(name, ""))
    monkeypatch.setattr(remedies, "_CONTAINER_FILES", [tmp_path] if is_container else [])
    assert remedy in find_run_obstacle()
