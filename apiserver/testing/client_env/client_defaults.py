"""Redirects the defaults that client libraries keep in this process, for the block of `KubeCluster.env`.

Setting KUBECONFIG is not enough. Code that has called `load_kube_config()` at its import would go on using the developer's
own cluster, and a default that is loaded inside the block would still name the test's cluster after it.

    library                            what it keeps
    kubernetes, kubernetes.aio and     the path of the kubeconfig, which it reads at its import; a default Configuration;
    kubernetes_asyncio                 and, in some versions, a default ApiClient
    kr8s                               the clients that `kr8s.api()` has returned; it prefers any of them to a new one
    lightkube, pykube, kopf            nothing: they read KUBECONFIG for each new client or login (in_cluster_logins.py)

No library is imported here. One that is first imported inside the block has its defaults cleared at the end. The libraries
have no public way to read or clear these defaults, so this module uses private attributes, and tolerates their absence.
"""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.kubeconfig import extract_context

GENERATED_CLIENTS = ("kubernetes", "kubernetes.aio", "kubernetes_asyncio")
"""The packages that openapi-generator has made, and that therefore have the same modules and classes."""
DEFAULT_HOLDERS = (("client.configuration", "Configuration"), ("client.api_client", "ApiClient"))
"""The modules and classes of such a package that have a default instance."""
CONFIG_MODULES = ("config", "config.kube_config")
"""The modules of such a package that have the attribute LOCATION."""
LOCATION = "KUBE_CONFIG_DEFAULT_LOCATION"
UNCONFIGURED_HOST = "http://localhost"
"""The server of a Configuration that nothing was loaded into."""


def list_default_kubeconfigs() -> list[str]:
    """Returns the values of KUBECONFIG that libraries have read at their import."""
    modules = [module for package in GENERATED_CLIENTS for module in _find_config_modules(package)]
    return [str(getattr(module, LOCATION)) for module in modules]


def list_default_servers() -> list[str]:
    """Returns the URLs of the servers that the libraries' defaults name."""
    servers = []
    for package in GENERATED_CLIENTS:
        for holder in _find_default_holders(package):
            configuration = getattr(holder._default, "configuration", holder._default)
            servers.append(getattr(configuration, "host", ""))
    for clients in list(_find_kr8s_clients().values()):
        servers += [getattr(client.auth, "server", "") for client in list(clients.values())]
    return [server for server in servers if isinstance(server, str) and server not in ("", UNCONFIGURED_HOST)]


@contextmanager
def redirecting_defaults(kubeconfig: Path, document: dict[str, Any] | None = None) -> Iterator[None]:
    """Makes the defaults of all libraries name this kubeconfig inside the block. Enter it before KUBECONFIG is changed.

    `document` is the content of the file, if it is known. It must have no credential plugin.
    """
    with ExitStack() as undo:
        for package in GENERATED_CLIENTS:
            undo.enter_context(_redirecting_generated_client(package, kubeconfig, document))
        undo.enter_context(_hiding_kr8s_clients())
        yield


@contextmanager
def _redirecting_generated_client(package: str, kubeconfig: Path, document: dict[str, Any] | None) -> Iterator[None]:
    # A failed import leaves submodules behind. That of kubernetes_asyncio fails for a user without a home directory.
    is_imported = package in sys.modules and bool(_find_default_holders(package))
    config = import_module(f"{package}.config") if is_imported else None
    defaults = {holder: holder._default for holder in _find_default_holders(package)}
    locations = {module: getattr(module, LOCATION) for module in _find_config_modules(package)}
    location_at_import = os.environ.get("KUBECONFIG", os.path.expanduser("~/.kube/config"))
    try:
        for holder in defaults:
            holder._default = None
        for module in locations:
            setattr(module, LOCATION, str(kubeconfig))
        # Code that has loaded its configuration at its import will not load it again.
        if config is not None:
            _load_default(config, kubeconfig, document)
        yield
    finally:
        # They are looked up again, because the block may have imported the package.
        for holder in _find_default_holders(package):
            holder._default = defaults.get(holder)
        for module in _find_config_modules(package):
            setattr(module, LOCATION, locations.get(module, location_at_import))


def _load_default(config: Any, kubeconfig: Path, document: dict[str, Any] | None) -> None:
    """Calls a library's `load_kube_config`. It starts no event loop if it can, because gevent allows only one."""
    if document is not None and hasattr(config, "load_kube_config_from_dict"):
        load = partial(config.load_kube_config_from_dict, document)
    else:
        load = partial(config.load_kube_config, config_file=str(kubeconfig), persist_config=False)
    loading = load()
    if not inspect.iscoroutine(loading):
        return
    with closing(loading):
        if document is not None or not _has_credential_plugin(kubeconfig):
            try:
                loading.send(None)  # it only reads files, so it finishes in one step
            except StopIteration:
                return

    # The coroutine must wait, as for the plugin of a real cluster. The caller's loop may be running, and cannot be used.
    thread = LoopThread("load_kube_config")
    try:
        thread.run(load)
    finally:
        thread.stop()


def _has_credential_plugin(kubeconfig: Path) -> bool:
    users = [entry["user"] for entry in extract_context(kubeconfig)["users"]]
    return any("exec" in user or "auth-provider" in user for user in users)


@contextmanager
def _hiding_kr8s_clients() -> Iterator[None]:
    before = dict(_find_kr8s_clients())
    _find_kr8s_clients().clear()
    try:
        yield
    finally:
        _find_kr8s_clients().clear()
        _find_kr8s_clients().update(before)


def _find_default_holders(package: str) -> list[Any]:
    classes = [getattr(sys.modules.get(f"{package}.{module}"), name, None) for module, name in DEFAULT_HOLDERS]
    return [holder for holder in classes if hasattr(holder, "_default")]


def _find_config_modules(package: str) -> list[Any]:
    modules = [sys.modules.get(f"{package}.{name}") for name in CONFIG_MODULES]
    return [module for module in modules if hasattr(module, LOCATION)]


def _find_kr8s_clients() -> dict[str, Any]:
    """Returns the cache of kr8s. For each thread and event loop, it has a mapping whose values are clients."""
    api = getattr(sys.modules.get("kr8s._api"), "Api", None)
    return getattr(api, "_instances", {})
