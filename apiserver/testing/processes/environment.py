"""The variables that a user's command inherits, and its HOME.

Many clients fall back to `~/.kube/config`, so the command gets a private HOME, in which that file is the run's or is missing.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Any

from apiserver.sandbox.home_dir import TOOL_PATHS
from apiserver.testing.client_env.renewed_tokens import RenewedToken, write_renewed_kubeconfig
from apiserver.testing.processes.toolchains import select_variables
from kvcluster.support.files.private_files import write_private_file

CLUSTER_VARIABLES = re.compile(r"KUBE(?!_FEATURE_|BUILDER_)|K8S_|HELM_KUBE|ETCDCTL_")
"""The beginnings of the variables that name a cluster or its credentials. KUBE_FEATURE_* are client-go's feature gates."""
CERTIFICATE_VARIABLES = re.compile(
    r"\w+_CA_(BUNDLE|CERTS)$|SSL_(CERT|CA)_|NIX_SSL_CERT_|GRPC_DEFAULT_SSL_ROOTS_|DENO_(CERT|TLS_)|NODE_TLS_|PYTHONHTTPSVERIFY"
)
"""The variables that tell a TLS library whom to trust, such as REQUESTS_CA_BUNDLE. A container has none of the host's.

Behind a company's proxy they name that company's CA, and some of them take precedence over the CA in the kubeconfig.
"""
DESKTOP_VARIABLES = re.compile(r"XDG_(?!CACHE_HOME$)")
"""They would lead a process out of its private HOME, to the user's settings and data. Only the cache is shared."""
SHARED_PATHS = (*TOOL_PATHS, ".config/pip", ".config/uv", ".pip", ".npmrc", ".gitconfig")
"""What the private HOME shares with the user's, by symbolic links: tools, and the settings for their packages."""
CACHE_VARIABLES = {"XDG_CACHE_HOME": ".cache", "GOPATH": "go"}
"""The variables that lead to a cache that does not exist yet. Otherwise each process would fill one of its own."""


def inherit_variables(*, inherits_all: bool) -> dict[str, str]:
    """Returns what toolchains need of this process's variables; or with `inherits_all`, all that lead to no other cluster."""
    variables = select_variables()
    if inherits_all:
        excluded = (CLUSTER_VARIABLES, CERTIFICATE_VARIABLES, DESKTOP_VARIABLES)
        variables |= {
            name: value for name, value in os.environ.items() if not any(each.match(name) for each in excluded)
        }
    return {**variables, "PYTHONUNBUFFERED": "1"}


def write_kubeconfig(directory: Path, kubeconfig: dict[str, Any], token: RenewedToken | None) -> str:
    """Writes a kubeconfig into a private directory, and returns its path. `token` is its token, if that is renewed."""
    directory.mkdir(exist_ok=True)
    path = directory / "config"
    if token is None:
        write_private_file(path, json.dumps(kubeconfig))
    else:
        write_renewed_kubeconfig(path, kubeconfig, token)
    return str(path)


def build_environment(home: Path, *, inherits_all: bool = True) -> dict[str, str]:
    """Fills an empty private directory, and returns an environment in which it is HOME. Neither has any credentials."""
    own_home = Path(os.path.expanduser("~"))
    for shared in SHARED_PATHS:
        if os.path.exists(own_home / shared):
            (home / shared).parent.mkdir(parents=True, exist_ok=True)
            (home / shared).symlink_to(own_home / shared)
    is_writable = os.access(own_home, os.W_OK)
    return {
        **{
            name: str(own_home / cache)
            for name, cache in CACHE_VARIABLES.items()
            if is_writable and not (home / cache).exists()
        },
        **inherit_variables(inherits_all=inherits_all),
        "HOME": str(home),
    }
