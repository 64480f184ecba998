"""`apiserver kubeconfig`: issues a kubeconfig with a client certificate from the CA in a server's --cert-dir."""

from __future__ import annotations

import sys
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from apiserver.cli.running import fail
from apiserver.cluster.kubeconfig import build_kubeconfig, write_kubeconfig
from apiserver.server import Credentials
from apiserver.server.assembly.cert_dir import CertDir
from kvcluster.support.security.pki import PkiError, issue_client, make_kubeconfig_key


def run_kubeconfig(server: str, cert_dir: Path, user: str, groups: list[str], out: Path | None) -> int:
    """Prints the kubeconfig, or writes it to `out` with mode 0600. Returns the exit code."""
    if not server.startswith("https://"):
        return fail(f"--server {server}: client certificates need an https:// URL", 2)
    try:
        directory = CertDir(cert_dir)
        authority = directory.find_ca()
        if authority is None:
            return fail(
                f"--cert-dir {cert_dir}: there is no ca.crt with its ca.key; start the API server with --cert-dir", 2
            )
        issued = issue_client(authority, user, groups, key=make_kubeconfig_key())
        server_name = directory.server_name(urlsplit(server).hostname or "")
        credentials = Credentials(
            directory.ca_bundle(authority), certificate=issued.certificate, key=issued.key, server_name=server_name
        )
        if out is None:
            yaml.safe_dump(build_kubeconfig(server.rstrip("/"), credentials), sys.stdout, sort_keys=False)
        else:
            write_kubeconfig(out, server.rstrip("/"), credentials)
    except (PkiError, OSError, ValueError) as error:
        return fail(str(error), 1)
    return 0
