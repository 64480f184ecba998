"""Makes kopf, lightkube and pykube use KUBECONFIG inside the block of `KubeCluster.env`, even if the tests run in a pod.

These libraries prefer the pod's token file. The file cannot be hidden from this process, which may need it for a test against
a real cluster. The libraries have no setting for that preference, so the functions that read the file are replaced.

Outside a pod, this module does nothing. In a pod, it imports the libraries, because the block might do so later.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

from apiserver.sandbox.host_token import ACCOUNT_DIR, TOKEN_FILE, has_host_token
from kvcluster.support.kubeconfig import extract_context

MISSING_DIR = f"{ACCOUNT_DIR}/hidden-by-kube-env"


@contextmanager
def redirecting_logins(kubeconfig: Path) -> Iterator[None]:
    """Makes the libraries ignore the pod's token inside the block. `kubeconfig` is the file that KUBECONFIG will name."""
    with ExitStack() as undo:
        if has_host_token():
            for library in ("lightkube", "pykube"):
                _hide_account_dir(library, undo)
            # kopf ignores `tokenFile`, so it needs its own login if the cluster under test is that of the pod.
            users = extract_context(kubeconfig)["users"]
            if not any(entry["user"].get("tokenFile") == TOKEN_FILE for entry in users):
                _redirect_kopf(undo)
        yield


def _hide_account_dir(library: str, undo: ExitStack) -> None:
    """Makes `KubeConfig.from_service_account` fail as it does outside a pod, unless it is given another directory."""
    config_class = _import_name(library, "KubeConfig")
    method = inspect.getattr_static(config_class, "from_service_account", None)
    if not isinstance(method, classmethod):  # the library is missing, or the test has mocked it
        return
    original = method.__func__

    def from_service_account(*arguments: Any, **options: Any) -> object:
        call = inspect.signature(original).bind(*arguments, **options)
        call.apply_defaults()
        for name, value in call.arguments.items():
            if str(value) == ACCOUNT_DIR:
                call.arguments[name] = MISSING_DIR
        return original(*call.args, **call.kwargs)

    undo.callback(setattr, config_class, "from_service_account", method)
    config_class.from_service_account = classmethod(from_service_account)


def _redirect_kopf(undo: ExitStack) -> None:
    """Makes kopf's login with the token do what its login with a kubeconfig does.

    kopf registers its logins when the first handler is declared, often before the block. Without a kubeconfig at that time,
    the login with the token is the only one. The registries hold the function itself, so its code is replaced, not its name.
    """
    with_token = _import_name("kopf", "login_with_service_account")
    with_kubeconfig = _import_name("kopf", "login_with_kubeconfig")
    if not inspect.isfunction(with_token) or not inspect.isfunction(with_kubeconfig):
        return
    if with_token.__globals__ is with_kubeconfig.__globals__:  # otherwise, the connection guard rejects the login
        undo.callback(setattr, with_token, "__code__", with_token.__code__)
        with_token.__code__ = with_kubeconfig.__code__


def _import_name(library: str, name: str) -> Any:
    """Returns an attribute of a library, or None."""
    try:
        return getattr(import_module(library), name)
    except Exception:  # a broken library must not fail a test that does not use it
        return None
