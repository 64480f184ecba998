"""The errors that all layers raise. Users import them from `kvcluster` and `kvcluster.errors`."""

from __future__ import annotations


class KvClusterError(Exception):
    """Base class of all errors that kvcluster raises on purpose.

    Args:
        message: The error message. The default is the class attribute `message`.
    """

    message = ""

    def __init__(self, message: str | None = None) -> None:
        super().__init__(self.message if message is None else message)


class ConfigError(KvClusterError):
    """A flag, argument or file is invalid. The message names it and says what is expected."""


class ClusterError(KvClusterError):
    """The cluster cannot be started, found or stopped. The message says what to do."""


class WrongLoopError(KvClusterError, RuntimeError):
    """An object that belongs to one event loop was used in another one, where the call would never return."""

    message = "this object belongs to another event loop; use it in the loop (the asyncio.run) that it was created in"


class IncompleteRecordError(KvClusterError):
    """A bounded record, such as a request log, dropped entries on which the result of a query could depend.

    The message says how to narrow the query, and how to raise the limit.
    """


class UnusedFaultError(AssertionError):
    """An injected fault has had no effect, so its test proves nothing. The message shows the nearest requests.

    The fault has ended nevertheless. A fault with `optional=True` never raises this error.
    """


class SimulationError(AssertionError):
    """The simulation could not do what Kubernetes does, so the code under test may have taken another path than there.

    For example, a simulated node rejected an exec or a port-forward, a callback of `on_logs` raised, or an annotation
    for the simulation was invalid. The message names the request, and the rule that would serve it. The end of the test
    raises this error, unless the cluster has `strict_simulation=False`.
    """


STORE_ERRORS = (KvClusterError, OSError)
"""What a call to the store raises if the store is unavailable, or rejects the call. OSError includes TimeoutError."""


def is_timeout(error: BaseException) -> bool:
    """Returns whether an error is a timeout, or was directly caused by one."""
    return isinstance(error, TimeoutError) or isinstance(error.__cause__, TimeoutError)
