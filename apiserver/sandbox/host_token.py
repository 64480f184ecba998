"""Keeps a user's program away from the ServiceAccount token of the host, if the host is itself a pod, as in many CI systems.

kopf, lightkube and pykube prefer that file to KUBECONFIG. kopf needs no variable to find the pod's API server, so an operator
under test would operate on the cluster that runs the CI job.
"""

from __future__ import annotations

import os
import subprocess
import sys
from functools import cache

from kvcluster.support.process.interpreter import python_command

ACCOUNT_DIR = "/var/run/secrets/kubernetes.io/serviceaccount"
TOKEN_FILE = f"{ACCOUNT_DIR}/token"
OVERRIDE_VARIABLE = "KVCLUSTER_ALLOW_POD_TOKEN"
"""If this variable is "1", every program starts even if the token cannot be hidden."""
KUBECONFIG_CLIENTS = ("kubectl", "helm")
"""The programs that are known to prefer KUBECONFIG to the token."""
REMEDIES = (
    "Set `automountServiceAccountToken: false` in the pod's spec, "
    f"or set {OVERRIDE_VARIABLE}=1 if the program obeys KUBECONFIG"
)

_LAUNCHER = python_command("apiserver.sandbox.hidden_dir", ACCOUNT_DIR, is_isolated=True)


class ExposedTokenError(Exception):
    """A program must not start, because it would see the host's token."""


def has_host_token() -> bool:
    """Returns whether this process sees the token of a pod."""
    return os.access(TOKEN_FILE, os.F_OK)  # not os.path.exists, which tests often mock to imitate a pod


def is_token_allowed() -> bool:
    """Returns whether the user accepts that programs see a token that cannot be hidden."""
    return os.environ.get(OVERRIDE_VARIABLE) == "1"


def build_token_launcher(executable: str) -> list[str]:
    """Returns the words to put before a command, so that it does not see the host's token; none if that is not needed.

    In a pod, the first call starts a process, and blocks meanwhile.

    Args:
        executable: The name or path of the user's program.

    Raises:
        ExposedTokenError: The token cannot be hidden, and the program might use it.
    """
    if not has_host_token():
        return []
    obstacle = _find_obstacle()
    if not obstacle:
        return list(_LAUNCHER)
    name = os.path.basename(executable)
    if name in KUBECONFIG_CLIENTS or is_token_allowed():
        return []
    raise ExposedTokenError(
        f"{name} could reach the real cluster of this pod with the token in {ACCOUNT_DIR}, which cannot be hidden "
        f"without user namespaces ({obstacle}). {REMEDIES}"
    )


@cache
def _find_obstacle() -> str:
    """Returns why this host cannot hide the token, or ""."""
    if sys.platform != "linux":
        return "only Linux has them"
    result = subprocess.run(_LAUNCHER, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode == 0:
        return ""
    # A seccomp filter may kill the process, without a message.
    return result.stderr.strip().rpartition(": ")[2] or f"a check exited with code {result.returncode}"
