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

from apiserver.sandbox.host_token import (
    ACCOUNT_DIR,
    REMEDIES,
    TOKEN_FILE,
    ExposedTokenError,
    has_host_token,
    is_token_allowed,
)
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
    See docs/decisions/0040-documented-interfaces.md.

    Raises:
        ExposedTokenError: The code cannot be replaced. The connection guard is no substitute, because kopf may use uvloop.
    """
    login = _import_name("kopf", "login_with_service_account")
    if not getattr(login, "__module__", "").startswith("kopf."):  # kopf is missing, or the test has mocked it
        return
    try:
        undo.callback(setattr, login, "__code__", login.__code__)
        login.__code__ = _login_with_kubeconfig.__code__
    except (AttributeError, ValueError) as error:  # it is no plain function
        if not is_token_allowed():
            raise ExposedTokenError(f"kube.env() cannot hide the pod's token from this kopf. {REMEDIES}") from error


def _login_with_kubeconfig(**arguments: Any) -> object:
    from importlib import import_module  # noqa: PLC0415 - this code runs with kopf's globals

    return import_module("kopf").login_with_kubeconfig(**arguments)


def _import_name(library: str, name: str) -> Any:
    """Returns an attribute of a library, or None."""
    try:
        return getattr(import_module(library), name)
    except Exception:  # a broken library must not fail a test that does not use it
        return None
