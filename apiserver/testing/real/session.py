"""A pytest process on a real cluster: it decides which tests can run, and applies the objects of `apply=` once."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from apiserver.client import Object, discover, load_manifests, without_server_fields
from apiserver.testing.kube import KubeCluster
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.manifests.packages import has_chart, render_charts
from apiserver.testing.real.cluster import RealCluster
from apiserver.testing.real.namespace import RealNamespace, format_skip_reason
from apiserver.testing.real.run import Run, Scope, Skip
from kvcluster.support.configuration.arguments import check_call
from kvcluster.support.kubeconfig import ContextDocument
from kvcluster.virtual_time.virtual_clock import build_clock

NAMESPACE_PREFIX = "pytest-"
IGNORED_ARGUMENTS = (
    "apply",
    "authorization",
    "insecure",
    "install",
    "reaction_time_s",
    "seed",
    "stop_timeout_s",
    "strict_simulation",
    "tls",
    "tune_gc",
)
"""The arguments of a marker with which a test runs on every real cluster. `check_marker` decides about the others."""


class RealSession:
    """Provides the clusters of the fixtures `kube` and `kube_session`.

    A `with` block creates and deletes the namespace of `kube_session`. Each test gets another namespace from `open_test`.

    Args:
        kubeconfig: A kubeconfig with one context.
        run: The run that this process belongs to.
        skip: Skips the running test, with a reason.
    """

    def __init__(self, kubeconfig: ContextDocument, run: Run, skip: Skip) -> None:
        self._kubeconfig = kubeconfig
        self._skip = skip
        self._run = run
        self._applied: list[Object] = []
        self._namespace = self._new_namespace()
        self.cluster = RealCluster(self._namespace)
        self._thread = self.cluster._caller.thread

    def __enter__(self) -> RealSession:
        self.cluster.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.stop()

    def _new_namespace(self) -> RealNamespace:
        name = NAMESPACE_PREFIX + secrets.token_hex(5)
        return RealNamespace(self._kubeconfig, Scope(name, self._run, self._skip, set()))

    def read_version(self) -> str:
        """Returns the Kubernetes version of the real cluster, such as "1.34"."""
        version: str = self._thread.run(self._namespace.read_version)
        return version

    def check_marker(self, arguments: Mapping[str, Any]) -> None:
        """Skips the test if the real cluster does not match these arguments of its markers.

        Raises TypeError or ValueError for an unknown argument or clock mode, as the fake cluster does.
        """
        check_call(LocalBackend.__init__, (None,), arguments, "LocalCluster")
        for name, value in arguments.items():
            if name == "time":
                if build_clock(value).mode != "real":
                    self._skip(format_skip_reason("virtual time"))
            elif name == "version":
                version = self.read_version()
                if value and value != version:
                    self._skip(f"needs Kubernetes {value}, but the real cluster has {version}")
            elif name == "nodes":
                count = len(self.cluster.list("nodes"))
                if value > count:
                    self._skip(f"needs nodes={value}, but the real cluster has {count}")
            elif name not in IGNORED_ARGUMENTS:
                self._skip(format_skip_reason(f"the argument {name}"))

    def apply(self, cluster: KubeCluster, arguments: Mapping[str, Any]) -> None:
        """Applies the objects of `install=` and `apply=`.

        The objects of the namespace "default" are applied to the namespace of `cluster`, so each test gets its own. All
        other objects, such as CRDs, are applied only once in a session.
        """
        installed = arguments.get("install", ())
        if has_chart(installed):
            kinds = self._thread.run(discover, self._namespace.objects.client).kinds
            installed = render_charts(installed, "default", f"v{self.read_version()}.0", kinds)
        objects = load_manifests(installed, allow_empty=False)
        objects += load_manifests(arguments.get("apply", ()), allow_empty=False)
        new = [obj for obj in map(without_server_fields, objects) if obj not in self._applied]
        in_default = self._thread.run(self._namespace.objects.apply_outside_default, new)
        for obj in new:
            if obj not in in_default:
                self._applied.append(obj)
        cluster.apply(in_default)

    @contextmanager
    def open_test(self, arguments: Mapping[str, Any]) -> Iterator[KubeCluster]:
        """Yields the cluster of one test, with a new namespace. Deletes the test's objects when the block exits."""
        with RealCluster(self._new_namespace()) as cluster:
            self.apply(cluster, arguments)
            yield cluster
