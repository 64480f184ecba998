"""Recognizes in an operator's log that it has tried to leave the network namespace of its pod."""

from __future__ import annotations

import re
from collections.abc import Iterable

NO_NETWORK = (
    "The operator's pod has no network, and its log shows that a name could not be resolved or that the network is "
    "unreachable. The pod reaches only the API server, and the ports of URLs with localhost or 127.0.0.1 in the command and "
    "in `env`. Download what the operator needs beforehand, or serve it at such a URL."
)

_MESSAGES = (
    r"network (is )?unreachable",  # ENETUNREACH in glibc and musl, which most languages quote
    r"temporary failure in name resolution|name or service not known|no address associated with hostname",  # glibc
    r"name does not resolve",  # musl
    r"no such host|\blookup \S+ on \S+:53: ",  # Go
    r"\b(ENETUNREACH|ENOTFOUND|EAI_AGAIN)\b",  # Node
    r"UnknownHostException|UnresolvedAddressException",  # the JVM
    r"\bgaierror\b|NameResolutionError|ClientConnectorDNSError",  # Python
    r"failed to lookup address information",  # Rust
    r"(could not|unable to) resolve host",  # curl, Git and Wget
)
_NETWORK_ERROR = re.compile("|".join(_MESSAGES), re.IGNORECASE)


def explain_network_errors(log: Iterable[str], *, has_own_network: bool) -> str:
    """Returns `NO_NETWORK` if the pod's isolation explains an error in the log; otherwise "". It quotes nothing of the log.

    Args:
        log: The lines of the operator's output.
        has_own_network: Whether the operator runs in a network namespace of its own. With the host's network, the same
            errors have other causes.
    """
    return NO_NETWORK if has_own_network and any(map(_NETWORK_ERROR.search, log)) else ""
