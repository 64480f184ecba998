"""ServiceAccount (v1): the identity of processes in pods.

Upstream: pkg/registry/core/serviceaccount.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.tables import AGE, NAME, ONLY_AGE, column, table_of

_ENFORCE_SECRETS = "kubernetes.io/enforce-mountable-secrets"


def _keep_only_secret_names(account: api.ServiceAccount) -> None:
    """Keeps only the names of the secrets, which are always in the namespace of the account."""
    secrets = account.get("secrets")
    if secrets:
        account["secrets"] = [{"name": secret["name"]} if secret.get("name") else {} for secret in secrets]


def _warn(account: api.ServiceAccount, old: api.ServiceAccount | None) -> list[str]:
    had = _ENFORCE_SECRETS in ((old or {}).get("metadata", {}).get("annotations") or {})
    if had or _ENFORCE_SECRETS not in (account["metadata"].get("annotations") or {}):
        return []
    message = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"
    return [f"metadata.annotations[{_ENFORCE_SECRETS}]: {message}"]


_WITH_SECRETS = table_of(NAME, column("Secrets", "secrets", (), show=len), AGE)

RESOURCE = declare(
    "v1 serviceaccounts",
    api.ServiceAccount,
    table=ONLY_AGE,
    earlier_table=("SecretsColumnRemoved", _WITH_SECRETS),
    returns_deleted=True,
    prepare_create=_keep_only_secret_names,
    prepare_update=lambda account, old: _keep_only_secret_names(account),
    warn=_warn,
)
