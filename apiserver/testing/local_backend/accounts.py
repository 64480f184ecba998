"""LocalAccounts: renews the ServiceAccount tokens of the clients under test, and checks that the clients use them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from apiserver.client import TimerClock
from apiserver.cluster.control_plane import ControlPlane
from apiserver.server.auth.user import ANONYMOUS
from apiserver.server.http import Request, is_builtin_component
from apiserver.testing.client_env.renewed_tokens import RenewedTokens, write_renewed_kubeconfig
from apiserver.testing.client_env.service_accounts import AccountUse
from apiserver.testing.local_backend.planes import Planes
from kvcluster.harness.faults.ledger import Ledger


class LocalAccounts:
    """The `Accounts` of the fake cluster.

    Attributes:
        renewed_tokens: The tokens that are renewed until they are released, even across a restore.
    """

    token_s = 365 * 86_400
    """The lifetime of a ServiceAccount's token. It is long, because some clients never read the renewed one."""

    def __init__(self, planes: Planes, timers: TimerClock, ledger: Ledger) -> None:
        self.renewed_tokens = RenewedTokens(timers, lambda: planes.current.server.account_tokens)
        self._ledger = ledger
        self._uses: list[AccountUse] = []
        planes.on_build.append(self._attach)

    def _attach(self, plane: ControlPlane) -> None:
        """Makes a new control plane recognize the renewed tokens, and report the requests of its clients."""
        plane.builtin.on_client_request = self._note_client_request
        plane.server.account_tokens.find_first = self.renewed_tokens.find_first

    def write_kubeconfig(self, path: Path, kubeconfig: dict[str, Any]) -> None:
        """Writes the kubeconfig of a ServiceAccount, and renews its token until the cluster stops."""
        write_renewed_kubeconfig(path, kubeconfig, self.renewed_tokens.keep(kubeconfig["users"][0]["user"]["token"]))

    def expect_use(self, service_account: str) -> AccountUse:
        """Begins to check that clients use a ServiceAccount, which is given as "NAMESPACE/NAME"."""
        use = AccountUse(service_account, self._ledger)
        self._uses = [earlier for earlier in self._uses if not earlier.is_over] + [use]
        return use

    def _note_client_request(self, user: str, request: Request) -> None:
        # A client without valid credentials is no administrator. It may be a health check, or have a revoked token.
        if not self._uses or user in ("", ANONYMOUS):
            return
        user_agent = request.headers.get("user-agent", "")
        if is_builtin_component(user_agent):  # also the commands of `kube`
            return
        summary = f"{request.method} {request.path} by {user_agent.partition('/')[0] or 'a client'} as {user}"
        for use in self._uses:
            use.note_request(user, summary)
