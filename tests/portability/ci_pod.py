"""Imitates a CI pod with a dummy token, and uses the fake cluster in it. test_ci_pod_integration.py runs it in new namespaces."""

from __future__ import annotations

import os
import select
import socket
import subprocess
import sys
import threading
from functools import wraps
from pathlib import Path
from unittest.mock import patch

import pytest

from apiserver import LocalCluster
from apiserver.sandbox import kernel, netlink
from apiserver.sandbox.host_token import ExposedTokenError
from tests.helpers.builders import config_map
from tests.helpers.waiting import WAIT_S

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
REAL_HOST = "192.0.2.1"
USER = 1000
WATCH = ["kubectl", "get", "configmaps", "--watch"]
REMEDIES = ("automountServiceAccountToken: false", "KVCLUSTER_ALLOW_POD_TOKEN=1")
DESCRIBE_HOST = "id -u; readlink /proc/self/ns/net; stat -c %d:%i /tmp; ls /var/run/secrets; yes | head -1"
"""Prints what a program must keep. `yes` prints an error if SIGPIPE is ignored."""


def enter_pod(pod: str, directory: Path) -> socket.socket:
    """Returns the socket of the pod's API server."""
    os.unshare(os.CLONE_NEWNS | os.CLONE_NEWNET)  # so that a start by hand cannot change the host
    kernel.mount("", "/", flags=kernel.MS_REC | kernel.MS_PRIVATE)
    kernel.mount("pod", "/var/run", "tmpfs")
    subprocess.run(["mount", "--make-shared", "/var/run"], check=True)  # a careless mount of a child would show here
    ACCOUNT.mkdir(parents=True)
    (ACCOUNT / "token").write_text("dummy")
    (ACCOUNT / "namespace").write_text("ci")
    Path("/var/run/secrets/other").touch()
    Path("/var/run/hosts").write_text(f"127.0.0.1 localhost\n{REAL_HOST} kubernetes.default.svc\n")
    kernel.mount("/var/run/hosts", "/etc/hosts", flags=kernel.MS_BIND)
    netlink.set_up("lo")
    netlink.add_address("lo", REAL_HOST, 32)
    real_server = socket.create_server((REAL_HOST, 443))

    os.environ.pop("KUBECONFIG", None)
    os.environ.update(KUBERNETES_SERVICE_HOST=REAL_HOST, KUBERNETES_SERVICE_PORT="443")
    os.environ.update(USER="ci", HOME=str(directory), TMPDIR="/var/run")
    os.environ["PATH"] = os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]
    if pod != "privileged":
        kernel.unshare_as(USER, USER)
    if pod == "no-namespaces":
        # After a chroot, the kernel denies user namespaces. The sysctl for that is read-only in many containers.
        os.unshare(os.CLONE_NEWNS)
        kernel.mount("/", "/mnt", flags=kernel.MS_BIND | kernel.MS_REC)
        os.chroot("/mnt")
    os.chdir(directory)
    return real_server


def run(*command: str) -> tuple[int, str]:
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=WAIT_S)
    return result.returncode, result.stdout


def check_hidden_token(kube: LocalCluster) -> None:
    _, expected = run("sh", "-c", DESCRIBE_HOST)
    script = f"ls -A {ACCOUNT}; {DESCRIBE_HOST}"
    result = run("apiserver", "run", "--", "sh", "-c", f"{script}; exit 7")
    assert result[0] == 7 and result[1].startswith(f"{expected}apiserver: sh exited"), result
    with kube.run_operator(["sh", "-c", f'({script}) >seen 2>&1; exec "$@"', "sh", *WATCH], timeout_s=WAIT_S):
        assert Path("seen").read_text() == expected


def check_rejection(kube: LocalCluster) -> None:
    code, output = run("apiserver", "run", "--", "touch", "started")
    assert code == 1 and all(remedy in output for remedy in REMEDIES), output
    with pytest.raises(ValueError, match=".*".join(REMEDIES)), kube.run_operator(["touch", "started"]):
        pass
    assert not Path("started").exists()
    with kube.run_operator(WATCH, timeout_s=WAIT_S):
        pass
    with patch.dict(os.environ, KVCLUSTER_ALLOW_POD_TOKEN="1"), kube.run_operator(["env", *WATCH], timeout_s=WAIT_S):
        pass


def check_libraries(kube: LocalCluster) -> None:
    # Without these libraries, kopf logs in by itself. It chooses its login before the block, with its first handler.
    sys.modules.update(dict.fromkeys(("kubernetes", "kubernetes_asyncio", "pykube")))
    import kopf

    has_event = threading.Event()
    kopf.on.event("configmaps", id="any")(lambda **_: has_event.set())
    del sys.modules["pykube"]

    kube.apply(config_map("fake"))
    with kube.env(), kube.env():
        import lightkube
        import pykube
        from lightkube.resources.core_v1 import ConfigMap

        assert lightkube.Client(timeout=WAIT_S).get(ConfigMap, "fake")
        api = pykube.HTTPClient(pykube.KubeConfig.from_env(), timeout=WAIT_S)
        assert pykube.ConfigMap.objects(api).get(name="fake")
        kopf.run(clusterwide=True, standalone=True, stop_flag=has_event)
        assert has_event.is_set()

    # The code of a closure cannot be replaced, as if a later kopf decorated its login.
    login = kopf.login_with_service_account
    with patch.object(kopf, "login_with_service_account", wraps(login)(lambda settings: login(settings=settings))):
        with pytest.raises(ExposedTokenError, match=".*".join(REMEDIES)), kube.env():
            pass
        assert "KUBECONFIG" not in os.environ
    with patch.object(kopf, "login_with_service_account"), kube.env():
        pass

    # A test against the pod's own cluster still gets the credentials.
    assert lightkube.KubeConfig.from_env().get().user.token == "dummy"
    assert pykube.KubeConfig.from_env().user["token"] == "dummy"
    assert kopf.login_with_service_account(settings=kopf.OperatorSettings()).token == "dummy"


def main(pod: str, directory: str) -> None:
    with enter_pod(pod, Path(directory)) as real_server, LocalCluster(nodes=0) as kube:
        if pod == "no-namespaces":
            check_rejection(kube)
            check_libraries(kube)
        else:
            check_hidden_token(kube)
        assert (ACCOUNT / "token").read_text() == "dummy"
        connected, _, _ = select.select([real_server], [], [], 0)
        assert not connected, "a client connected to the pod's API server"


if __name__ == "__main__":
    main(*sys.argv[1:])
