"""The hooks through which the core uses an application without importing it.

An application, such as the dashboard, is built on the core, and the core works without it. Some methods of a cluster
start an application all the same: `cluster.dashboard()` is one. Such a method calls `load_hook`, which imports the
application at that moment. The method's module declares what it expects from the hook as a Protocol.

Apart from this table, only the commands (apiserver/cli) and the public names in apiserver/__init__.py name an application.
"""

from importlib import import_module
from typing import Any, NamedTuple


class Hook(NamedTuple):
    """A class or function that an application provides to the core.

    Attributes:
        module: The module that exports it.
        attribute: Its name in that module.
        needed_by: What the user has asked for, for the error message if the application is missing.
    """

    module: str
    attribute: str
    needed_by: str


HOOKS = {
    "explore": Hook("apiserver.explore.hook", "explore_cluster", needed_by="kube.explore"),
    "dashboard": Hook("apiserver.dashboard", "DashboardServer", needed_by="the dashboard"),
    "real_nodes": Hook("apiserver.real_nodes.nodes", "RealNodes", needed_by="a cluster with real nodes"),
    "check_host": Hook("apiserver.real_nodes.host_check", "check_host", needed_by="a cluster with real nodes"),
}


class MissingApplicationError(ModuleNotFoundError):
    """The package of an application is not part of this installation."""


def load_hook(name: str) -> Any:
    """Imports the application that provides a hook, and returns the hook's class or function.

    Args:
        name: A key of `HOOKS`.

    Raises:
        MissingApplicationError: The application's package has been removed.
    """
    hook = HOOKS[name]
    try:
        module = import_module(hook.module)
    except ModuleNotFoundError as error:
        is_own_package = f"{hook.module}.".startswith(f"{error.name}.")
        if not is_own_package:
            raise  # The application is there, but a library that it imports is missing.
        message = f"{hook.needed_by} needs the package {error.name}, which is not part of this installation"
        raise MissingApplicationError(message, name=error.name) from None
    return getattr(module, hook.attribute)
