"""Authentication and authorization: tokens, certificates, service accounts and RBAC, without HTTP or the store.

Upstream: apiserver/pkg/authentication, apiserver/pkg/authorization and plugin/pkg/auth.
"""

from apiserver.server.auth.authentication import (
    UNSECURED_USER,
    AuthChain,
    Authenticator,
    FindUser,
    find_header_token,
    is_websocket_request,
    without_websocket_token,
)
from apiserver.server.auth.authorization import (
    ALLOWED,
    ALWAYS_ALLOW,
    NO_OPINION,
    SUPERUSER_RULES,
    AuthorizationRequest,
    Authorizer,
    AuthorizerError,
    Decide,
    Decision,
    ResolvedRules,
    is_superuser,
    rejection,
)
from apiserver.server.auth.credentials import BootstrapTokens, load_token_file
from apiserver.server.auth.front_proxy import FrontProxies, ProxyHeaders
from apiserver.server.auth.impersonation import IMPERSONATION, impersonate
from apiserver.server.auth.service_account_tokens import (
    DEFAULT_SECONDS,
    EXTENDED_SECONDS,
    MAX_SECONDS,
    MIN_SECONDS,
    WARN_ONLY_SECONDS,
    InvalidTokenError,
    ServiceAccountTokens,
    find_token_id,
    issue_for_secret,
)
from apiserver.server.auth.signing_keys import KeyFileError, PublicKey, SigningKeys
from apiserver.server.auth.user import (
    ADMIN_USER,
    ALL_AUTHENTICATED,
    ANONYMOUS_USER,
    LEASES_NAMESPACE,
    LOOPBACK_USER,
    MASTERS,
    NODE_GROUP,
    SERVICE_ACCOUNT_PREFIX,
    User,
    find_service_account,
    kubelet_node_name,
    service_account_user,
)

# Only the modes RBAC and Node need these.
lazy from apiserver.server.auth.bootstrap_policy import build_bootstrap_policy, read_default_role, reconcile
lazy from apiserver.server.auth.escalation import escalation_message
lazy from apiserver.server.auth.node_authorizer import NodeAuthorizer, Vertex, claim_of_volume, read_vertex
lazy from apiserver.server.auth.rbac import RoleIndex
