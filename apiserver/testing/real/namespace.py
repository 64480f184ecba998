"""RealNamespace: the backend of a KubeCluster on a real cluster."""

from __future__ import annotations

import copy
import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from apiserver.client import Client, LoopClock
from apiserver.testing.real.cleanup import CLEANUP_S, release_scope
from apiserver.testing.real.commands import ScopedCommands
from apiserver.testing.real.run import NAMESPACES, Scope
from apiserver.testing.real.transport import USER_AGENT, KubeconfigTransport, ScopedTransport, save_kubeconfig
from kvcluster.support.concurrency.lifecycle import STOP_TIMEOUT_S, Lifecycle
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.files.private_files import write_private_file
from kvcluster.support.kubeconfig import ContextDocument

LABELS = {"app.kubernetes.io/managed-by": "kvcluster"}
"""The labels of a test's namespace, in addition to that of the run."""
SERVICE_ACCOUNT_S = 10.0
"""How long to wait for the ServiceAccount "default" of a new namespace, without which pods are rejected.

A controller creates it at once. On a cluster without controllers, each test waits this long and then goes on.
"""


def format_skip_reason(need: str) -> str:
    return f"needs {need}, which only the fake cluster has"


class RealEndpoint:
    """The `Endpoint` of a real cluster: a private copy of the user's kubeconfig, for the namespace of a scope."""

    def __init__(self, kubeconfig: ContextDocument, scope: Scope) -> None:
        self._scope = scope
        self._kubeconfig = copy.deepcopy(kubeconfig)
        self._kubeconfig["contexts"][0]["context"]["namespace"] = scope.namespace
        self._directory = PrivateDir()
        self._kubeconfig_path = save_kubeconfig(self._kubeconfig, self._directory.name)

    @property
    def url(self) -> str:
        return str(self._kubeconfig["clusters"][0]["cluster"].get("server", ""))

    @property
    def direct_urls(self) -> list[str]:
        """No URL, because a real cluster may be reachable only through the user's proxy."""
        return []

    @property
    def kubeconfig_path(self) -> Path:
        return self._kubeconfig_path

    def prepare_kubeconfig(self) -> Path:
        return self._kubeconfig_path

    def find_unchanged_kubeconfig(self) -> None:
        return None

    def kubeconfig(self) -> dict[str, Any]:
        return copy.deepcopy(dict(self._kubeconfig))

    async def kubeconfig_over_tls(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        if user:
            self._scope.skip(format_skip_reason("certificates for other users"))
        return self.kubeconfig()

    def connect(self, kubeconfig: Path) -> ScopedTransport:
        return ScopedTransport(kubeconfig, self._kubeconfig_path, self._scope)

    def remove_files(self) -> None:
        self._directory.cleanup()


class RealAccounts:
    """The `Accounts` of a real cluster."""

    token_s = 6 * 3600
    """A real credential should expire soon after the tests. Six hours is the limit of a job on GitHub's runners."""

    def write_kubeconfig(self, path: Path, kubeconfig: dict[str, Any]) -> None:
        write_private_file(path, json.dumps(kubeconfig))  # No test can advance this clock, so the token is not renewed.

    def expect_use(self, service_account: str) -> None:
        """Returns None, because a real cluster does not show the requests of its clients."""


class RealNamespace:
    """The namespace of a test or session in a real cluster. Its stop deletes it, and everything else that was created.

    Args:
        kubeconfig: A kubeconfig with one context.
        scope: The namespace to create, and where to record the objects that are created.
    """

    def __init__(self, kubeconfig: ContextDocument, scope: Scope) -> None:
        self.scope = scope
        self.endpoint = RealEndpoint(kubeconfig, scope)
        self.accounts = RealAccounts()
        self.timers = LoopClock()
        self._transport = self.endpoint.connect(self.endpoint.kubeconfig_path)
        self._client = Client(self._transport, user_agent=USER_AGENT)
        self._objects = ScopedCommands(self._client, scope)
        self._state = "not started"
        # The deletion waits for the real cluster, not for a callback, and has a timeout of its own that names the objects.
        steps = [self._transport.close, self._delete_objects, self.endpoint.remove_files]
        self.lifecycle = Lifecycle("the cluster", steps, CLEANUP_S + STOP_TIMEOUT_S)

    @property
    def summary(self) -> str:
        # Only the host is shown, because a password or a token may be part of the URL.
        host = urlsplit(self.endpoint.url).netloc.rpartition("@")[2]
        return f"{self._state}, namespace {self.namespace} of the real cluster at {host}"

    @property
    def namespace(self) -> str:
        return self.scope.namespace

    @property
    def objects(self) -> ScopedCommands:
        return self._objects

    async def start_for_test(self) -> None:
        await self._client.create(NAMESPACES, {"metadata": {"name": self.scope.namespace, "labels": LABELS}})
        with suppress(TimeoutError):  # the cluster may have no controllers
            await self.objects.wait("serviceaccount/default", timeout_s=SERVICE_ACCOUNT_S)
        self._state = "running"

    async def _delete_objects(self) -> None:
        """Deletes the created objects. It does not wait for the namespace; the end of the run waits for all of them."""
        self._state = "stopped"
        async with Client(KubeconfigTransport(self.endpoint.kubeconfig_path), user_agent=USER_AGENT) as client:
            await release_scope(client, self.scope)

    async def read_version(self) -> str:
        """Returns the server's version, such as "1.34"."""
        info = await self._client.raw("/version")
        return f"{info['major']}.{info['minor'].rstrip('+')}"
