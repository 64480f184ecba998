"""Authentication and authorization: tokens, certificates, service accounts and RBAC, without HTTP or the store.

Upstream: apiserver/pkg/authentication, apiserver/pkg/authorization and plugin/pkg/auth.
"""

from __future__ import annotations

from apiserver.server.auth.authentication import UNSECURED_USER, AuthChain, Authenticator, without_websocket_token
from apiserver.server.auth.authorization import (
    ALWAYS_ALLOW,
    SUPERUSER_RULES,
    AuthorizationRequest,
    Authorizer,
    Decision,
    ResolvedRules,
    is_superuser,
    rejection,
)
from apiserver.server.auth.bootstrap_policy import build_bootstrap_policy, read_default_role, reconcile
from apiserver.server.auth.credentials import (
    BootstrapTokens,
    TokenFileError,
    find_certificate_user,
    load_token_file,
    parse_tokens,
)
from apiserver.server.auth.escalation import escalation_message
from apiserver.server.auth.front_proxy import FrontProxies, ProxyHeaders
from apiserver.server.auth.impersonation import IMPERSONATION, impersonate
from apiserver.server.auth.node_authorizer import (
    LEASES_NAMESPACE,
    NODE_GROUP,
    NodeAuthorizer,
    NodeGraph,
    kubelet_node_name,
)
from apiserver.server.auth.rbac import RoleIndex
from apiserver.server.auth.service_account_tokens import (
    DEFAULT_SECONDS,
    MAX_SECONDS,
    MIN_SECONDS,
    ServiceAccountTokens,
    issue_for_secret,
)
from apiserver.server.auth.signing_keys import KeyFileError, PublicKey, SigningKeys
from apiserver.server.auth.user import (
    ADMIN_USER,
    ANONYMOUS_USER,
    LOOPBACK_USER,
    MASTERS,
    SERVICE_ACCOUNT_PREFIX,
    User,
    find_service_account,
    service_account_user,
    with_authenticated,
)
