"""etcdctl's connection flags and environment variables, for every command that connects to any etcd.

A flag overrides its environment variable.

Upstream: etcdctl/ctlv3/command/global.go.
"""

from __future__ import annotations

import getpass
import sys
from typing import Annotated, NamedTuple

from kvcluster.errors import ConfigError
from kvcluster.support.configuration.settings import Flag
lazy from kvcluster.client import TlsConfig

DEFAULT_ENDPOINT = "127.0.0.1:2379"
DEFAULT_HELP = f"Default: the cluster of `kvcluster up`, or {DEFAULT_ENDPOINT} if there is none."
"""lookup.py applies this default."""


class ConnectionFlags(NamedTuple):
    """The address of a cluster and the client's credentials. Add them to a command with `with_flags`."""

    endpoints: Annotated[
        str,
        Flag(f"Client URLs, separated by commas. {DEFAULT_HELP}", metavar="URLS", envvar="ETCDCTL_ENDPOINTS"),
    ] = ""
    cacert: Annotated[str, Flag("CA file for verifying the server.", metavar="FILE", envvar="ETCDCTL_CACERT")] = ""
    cert: Annotated[str, Flag("Client certificate file, for mTLS.", metavar="FILE", envvar="ETCDCTL_CERT")] = ""
    key: Annotated[str, Flag("Private key file for --cert.", metavar="FILE", envvar="ETCDCTL_KEY")] = ""
    insecure_skip_tls_verify: Annotated[
        bool, Flag("Do not verify the server's certificate.", envvar="ETCDCTL_INSECURE_SKIP_TLS_VERIFY")
    ] = False
    user: Annotated[
        str,
        Flag(
            "User name. Without a password, the command prompts for it.",
            metavar="NAME[:PASSWORD]",
            envvar="ETCDCTL_USER",
        ),
    ] = ""
    password: Annotated[str, Flag("Password of --user, which is then only a name.", envvar="ETCDCTL_PASSWORD")] = ""

    def __repr__(self) -> str:
        return f"ConnectionFlags({self.endpoints!r}, …)"

    def tls(self) -> TlsConfig:
        """Returns the TLS settings. Raises ConfigError."""
        if bool(self.cert) != bool(self.key):
            raise ConfigError("--cert and --key must be given together")
        return TlsConfig(self.cacert, self.cert, self.key, self.insecure_skip_tls_verify)

    def read_credentials(self) -> tuple[str, str]:
        """Returns the user name and the password, and prompts for a missing password. Raises ConfigError."""
        if not self.user:
            if self.password:
                raise ConfigError("--password requires --user")
            return "", ""
        if self.password:
            return self.user, self.password
        name, colon, password = self.user.partition(":")
        if not name:
            raise ConfigError("--user: the name is empty; expected NAME or NAME:PASSWORD")
        if colon:
            return name, password
        if not sys.stdin.isatty():
            raise ConfigError(f"--user {name} requires a password: set ETCDCTL_PASSWORD or --password")
        return name, getpass.getpass()


def remove_password_from_argv(password: str) -> None:
    """Masks the password in `sys.argv`, which some Python versions copy to the command line of the fork server."""
    if password:
        sys.argv[1:] = [argument.replace(password, "***") for argument in sys.argv[1:]]
