"""Builds the authenticator, the authorizer and the administrator's credentials from the configuration.

Upstream: pkg/kubeapiserver/authenticator and pkg/kubeapiserver/authorizer.
"""

# ruff: noqa: PLC0415 - cryptography, PyJWT and aiohttp are slow to load

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

from apiserver.config import AUTHORIZATION_CONFLICT, CERT_DIR_WAY_OUT, AccessConfig
from apiserver.errors import StatusError
from apiserver.objects.meta import Object, merge_patch
from apiserver.server.admission import Plugin, certificates, devices, node_credentials, policy_parameters, roles
from apiserver.server.assembly.identity import (
    ADMIN_GROUPS,
    ADMIN_NAME,
    KUBELET_CLIENT_NAME,
    PROXY_NAME,
    ServerIdentity,
)
from apiserver.server.assembly.initial_objects import InitialObject, ServerNetwork, initial_roles
from apiserver.server.assembly.kubeadm_join import node_join_objects
from apiserver.server.auth import (
    AuthChain,
    Authenticator,
    AuthorizationRequest,
    Authorizer,
    BootstrapTokens,
    Decision,
    FindUser,
    FrontProxies,
    ProxyHeaders,
    ServiceAccountTokens,
    SigningKeys,
    User,
    load_token_file,
)
from apiserver.server.configuration import MODES, RBAC_GROUP, AuthorizerChain
from apiserver.server.configuration.authorizers import defer_authorizer
from apiserver.server.configuration.stored_index import Lag
from apiserver.server.registry import Registry, Write
from apiserver.server.upstreams import Egress
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.files.hidden_paths import hide_from_pods
from kvcluster.support.files.own_dir import make_own_dir
from kvcluster.support.files.user_files import read_file
from kvcluster.support.sockets.listening import is_loopback
from kvcluster.support.timing.timers import LoopClock

log = logging.getLogger(__name__)

MIN_TOKEN_LIMIT_S = 3600
"""The lowest value of --service-account-max-token-expiration, as in kube-apiserver."""
MAX_GOAWAY_CHANCE = 0.02
"""The highest value of --goaway-chance, as in kube-apiserver."""
PUBLIC_PATHS = ("/healthz", "/livez", "/readyz", "/version", "/version/")
"""The paths of the ClusterRole system:public-info-viewer, which need no credentials in a cluster with RBAC."""


def check_access_config(config: AccessConfig, host: str) -> None:
    """Raises ValueError for contradictory settings, and for an unprotected server on a non-loopback address."""
    unknown = [mode for mode in config.authorization_modes if mode not in MODES]
    if unknown:
        shown = ",".join(unknown)
        raise ValueError(
            f'authorization-mode "{shown}" is not a valid mode: expected one or more of {", ".join(MODES)}'
        )
    if len(set(config.authorization_modes)) != len(config.authorization_modes):
        shown = " ".join(f'"{mode}"' for mode in config.authorization_modes)
        raise ValueError(f"authorization-mode [{shown}] has mode specified more than once")
    _check_webhook_flags(config)
    if not 0 <= config.goaway_chance <= MAX_GOAWAY_CHANCE:
        raise ValueError(f"--goaway-chance can not be less than 0 or greater than {MAX_GOAWAY_CHANCE}")
    if not 0 <= config.http2_max_streams_per_connection < 2**32:
        raise ValueError("--http2-max-streams-per-connection must be from 0 to 4294967295")
    if config.tls_private_key_file and not config.tls_cert_file:
        raise ValueError("a TLS private key file requires a TLS certificate file")
    if bool(config.proxy_client_cert_file) != bool(config.proxy_client_key_file):
        raise ValueError("a proxy client certificate file and its key file must be given together")
    if 0 < config.service_account_max_token_expiration_s < MIN_TOKEN_LIMIT_S:
        raise ValueError("the service-account-max-token-expiration must be at least 1 hour")
    if config.requestheader_client_ca_file and not config.serves_tls:
        raise ValueError("front proxies authenticate with client certificates, so the API server must serve TLS")
    if not config.service_account_issuers or not all(config.service_account_issuers):
        raise ValueError("a service account issuer may not be empty")
    if not config.serves_tls:
        _check_unprotected_host(config, host)


def _check_unprotected_host(config: AccessConfig, host: str) -> None:
    if not config.is_exposed and not is_loopback(host):
        raise ValueError(
            f"on {host} anyone who can reach this host would have full access, or could read the credentials of other "
            "users: serve TLS and authorize by RBAC, or pass --insecure or insecure=True"
        )


def _check_webhook_flags(config: AccessConfig) -> None:
    if config.authorization_config:
        for field, default in AccessConfig._field_defaults.items():
            if (
                field.startswith(("authorization_modes", "authorization_webhook_"))
                and getattr(config, field) != default
            ):
                raise ValueError(AUTHORIZATION_CONFLICT)
    has_webhook = "Webhook" in config.authorization_modes
    if has_webhook and not config.authorization_webhook_config_file:
        raise ValueError("authorization-mode Webhook's authorization config file not passed")
    if config.authorization_webhook_config_file and not has_webhook:
        raise ValueError("cannot specify --authorization-webhook-config-file without mode Webhook")


class AccessControl:
    """The authentication and authorization of one server. Call `start` first, which reads the stored roles.

    Most tests have no identity but the administrator, whom RBAC never asks about. So where RBAC is only the default, it is
    *deferred*: the default Roles and bindings are stored, and the roles are indexed, when a request first depends on them.

    Attributes:
        is_deferred: Whether RBAC is deferred, and has not been needed yet.
        is_switched: Whether RBAC was deferred, and has been needed.
    """

    def __init__(
        self,
        config: AccessConfig,
        host: str,
        registry: Registry,
        admin_token: str,
        rbac_lag: Lag | None,
        *,
        egress: Egress,
        enforce_rbac: Callable[[], Awaitable[Authorizer]] | None = None,
    ) -> None:
        """With `enforce_rbac`, which must call `switch_to_rbac`, the default is RBAC, and not AlwaysAllow.

        Raises OSError or ValueError for files that cannot be used.
        """
        for path in (
            config.cert_dir,
            config.token_auth_file,
            config.tls_private_key_file,
            config.service_account_signing_key_file,
            config.proxy_client_key_file,
        ):
            if path:
                hide_from_pods(path)
        self._config = config
        self._registry = registry
        self._rbac_lag = rbac_lag
        self._egress = egress
        self._chain = AuthorizerChain(config, registry, rbac_lag, egress)
        self.authorizer = self._chain.authorizer
        self.is_switched = False
        self.is_deferred = enforce_rbac is not None and config.has_default_authorization
        if self.is_deferred:
            assert enforce_rbac is not None
            self.authorizer = defer_authorizer(enforce_rbac, lambda: None if self.is_deferred else self.authorizer)
        self.allows_node_join = "Node" in config.authorization_modes
        is_ordinary = config.authorization_modes in ((), ("AlwaysAllow",)) and not config.authorization_config
        self.has_default_roles = self._chain.has_rbac or is_ordinary
        """kube-apiserver has them only with RBAC. Here AlwaysAllow has them too, because it stands for an ordinary cluster."""
        tokens = load_token_file(config.token_auth_file) if config.token_auth_file else {}
        if admin_token:
            tokens[admin_token] = User(ADMIN_NAME, "", ADMIN_GROUPS)
        audiences = config.api_audiences or config.service_account_issuers[:1]
        accounts = ServiceAccountTokens(
            SigningKeys(*self._key_files()),
            config.service_account_issuers,
            audiences,
            registry.find_cached,
            self._label_secret,
            registry.clock.now_s,
            max_seconds=config.service_account_max_token_expiration_s,
            extends_expiration=config.service_account_extend_token_expiration,
        )
        anonymous = config.anonymous_auth
        # As in kube-apiserver, only the flag counts, and not an AlwaysAllow in --authorization-config.
        has_always_allow = self._has_always_allow and not config.authorization_config
        if anonymous is None or has_always_allow:
            anonymous = not has_always_allow
        self._proxies = self._build_proxies(needs_names=registry.features.enabled["SharedProxyCaNeedsNames"])
        authenticator = self._build_authenticator(tokens, accounts, host, anonymous=anonymous)
        is_local = not config.serves_tls and is_loopback(host)
        self.auth = AuthChain(authenticator, self.authorizer, accounts, config.is_open and is_local, is_local)
        if self.is_deferred:
            self.auth = self.auth._replace(store_roles=enforce_rbac)

    @property
    def _has_always_allow(self) -> bool:
        return self._chain.has_always_allow and not self.is_deferred

    def _build_authenticator(
        self, tokens: dict[str, User], accounts: ServiceAccountTokens, host: str, *, anonymous: bool
    ) -> Authenticator:
        """`anonymous` is what the flags say. As upstream, the authentication file overrides it, even with AlwaysAllow."""
        config, registry = self._config, self._registry
        others: list[FindUser] = []
        if config.bootstrap_token_auth or (config.bootstrap_token_auth is None and self.allows_node_join):
            others.append(BootstrapTokens(registry.find_cached, registry.clock.now_s).find_user)

        self._issuers = None
        anonymous_paths: tuple[str, ...] = ()
        if not anonymous and config.anonymous_auth is not False:
            # AlwaysAllow has turned anonymous requests off, but probes and scripts still wait for these paths.
            anonymous, anonymous_paths = True, PUBLIC_PATHS
        if config.has_external_authentication:
            from apiserver.server.auth.authentication_config import load_authentication_config
            from apiserver.server.configuration.oidc_issuers import OidcIssuers

            loaded = load_authentication_config(config)
            self._issuers = OidcIssuers(loaded.issuers, LoopClock(), self._egress)
            others.append(self._issuers.find_user)
            if loaded.anonymous is not None:
                anonymous, anonymous_paths = loaded.anonymous, loaded.anonymous_paths
        if anonymous and not anonymous_paths and self._has_always_allow:
            _check_unprotected_host(config, host)

        return Authenticator(
            tokens,
            accounts,
            anonymous=anonymous,
            anonymous_paths=anonymous_paths,
            is_open=config.is_open,
            proxies=self._proxies,
            others=others,
        )

    def decide(self, access: AuthorizationRequest) -> Awaitable[Decision]:
        """Asks the present authorizer, which `switch_to_rbac` replaces."""
        return self.authorizer.decide(access)

    def build_rbac_chain(self) -> AuthorizerChain:
        """Returns the argument for `switch_to_rbac`."""
        config = AccessConfig(authorization_modes=("RBAC",))
        return AuthorizerChain(config, self._registry, self._rbac_lag, self._egress)

    def switch_to_rbac(self, chain: AuthorizerChain) -> None:
        """Ends the deferral of RBAC. The chain must be started before its first decision. Take `auth` and `plugins` again."""
        self._chain = chain
        self.authorizer = chain.authorizer
        self.auth = self.auth._replace(authorizer=self.authorizer, store_roles=None)
        self.is_deferred = False
        self.is_switched = True

    async def _label_secret(self, secret: Object, labels: dict[str, str]) -> None:
        """Adds labels to a Secret, unless it was replaced. An error is only logged: it must not fail authentication."""
        metadata = secret["metadata"]
        resource = self._registry.catalog.builtin("", "v1", "secrets")
        change = partial(merge_patch, patch={"metadata": {"uid": metadata["uid"], "labels": labels}})
        try:
            await self._registry.update(Write(resource, metadata["namespace"], metadata["name"], change))
        except (StatusError, *STORE_ERRORS) as error:
            log.warning("labeling the Secret %s/%s: %s", metadata["namespace"], metadata["name"], error)

    def _build_proxies(self, *, needs_names: bool) -> FrontProxies | None:
        """With `needs_names`, raises ValueError if each client with a certificate could act as a proxy."""
        config = self._config
        if not config.requestheader_client_ca_file:
            return None
        authority = read_file(config.requestheader_client_ca_file)
        lowered = [
            tuple(name.lower() for name in names)
            for names in (
                config.requestheader_username_headers,
                config.requestheader_group_headers,
                config.requestheader_extra_headers_prefix,
                config.requestheader_uid_headers,
            )
        ]
        proxies = FrontProxies(authority, config.requestheader_allowed_names, ProxyHeaders(*lowered))
        accepts_any_name = not config.requestheader_allowed_names
        if (
            needs_names
            and accepts_any_name
            and config.client_ca_file
            and proxies.shares_ca(read_file(config.client_ca_file))
        ):
            raise ValueError(
                "--requestheader-client-ca-file and --client-ca-file share a certificate, so any client could act as a "
                "front proxy: name the proxies with --requestheader-allowed-names"
            )
        return proxies

    def _key_files(self) -> tuple[str, tuple[str, ...]]:
        """Returns the paths of the signing key for service account tokens, and of further verification keys.

        Without configured keys, a key is kept in the certificate directory. The signing key path "" means an in-memory
        key.
        """
        config = self._config
        signing = config.service_account_signing_key_file
        if not signing and not config.service_account_key_files and config.cert_dir:
            directory = Path(config.cert_dir)
            make_own_dir(directory, way_out=CERT_DIR_WAY_OUT)
            path = directory / "sa.key"
            if not path.exists():
                from kvcluster.support.security.pki import make_key_file

                make_key_file(path)
            signing = str(path)
        return signing, config.service_account_key_files

    def plugins(self) -> tuple[Plugin, ...]:
        """Returns the admission plugins that use the authorizer."""
        decide = self.authorizer.decide
        plugins = (
            node_credentials.build_plugin(decide),
            *certificates.build_plugins(decide),
            devices.build_plugin(decide),
            policy_parameters.build_plugin(decide),
        )
        if self._chain.roles is None:
            return plugins
        return *plugins, roles.build_plugin(decide, self._chain.roles.rules, self._find_role_rules)

    async def _find_role_rules(self, kind: str, namespace: str, name: str) -> list[dict[str, list[str]]] | None:
        """Returns the stored rules of a Role or ClusterRole; None if there is none."""
        if "/" in name:  # in a key, it would name a Role of any namespace
            return None
        plural = "clusterroles" if kind == "ClusterRole" else "roles"
        resource = self._registry.catalog.builtin(RBAC_GROUP, "v1", plural)
        stored = await self._registry.store(resource).find("" if kind == "ClusterRole" else namespace, name)
        return None if stored is None else stored.obj.get("rules") or []

    def initial_objects(self, network: ServerNetwork, identity: ServerIdentity) -> Iterator[InitialObject]:
        if self._chain.has_rbac and not self.is_switched:  # otherwise the store has got them at the switch
            yield from initial_roles(for_node_join=self.allows_node_join)
        if self.allows_node_join and identity.ca:
            yield from node_join_objects(network, identity.ca)

    def authentication_data(self, identity: ServerIdentity) -> dict[str, str]:
        """Returns the client certificate settings that kube-controller-manager and extension API servers read."""
        config = self._config
        if config.is_open:
            return {}
        data = {"client-ca-file": identity.client_ca.decode()} if identity.client_ca else {}
        allowed, proxy_ca = config.requestheader_allowed_names, identity.proxy_ca
        if config.requestheader_client_ca_file:
            proxy_ca = read_file(config.requestheader_client_ca_file)
        elif proxy_ca:
            allowed = (PROXY_NAME,)
        if proxy_ca:
            data["requestheader-client-ca-file"] = proxy_ca.decode()
            for field, names in (
                ("allowed-names", allowed),
                ("username-headers", config.requestheader_username_headers),
                ("group-headers", config.requestheader_group_headers),
                ("extra-headers-prefix", config.requestheader_extra_headers_prefix),
                ("uid-headers", config.requestheader_uid_headers),
            ):
                data[f"requestheader-{field}"] = json.dumps(list(names), separators=(",", ":"))
        return data

    def trust_clients(self, authority: bytes) -> None:
        """Accepts client certificates from this CA (PEM), in addition to the certificates of front proxies."""
        if self._proxies is not None and authority:
            self._proxies.trust_clients(authority)

    async def start(self) -> None:
        """Starts the authorizer's indexes, and the discovery of OIDC issuers. Propagates store errors."""
        if self._issuers is not None:
            self._issuers.start()
        await self._chain.start()

    async def stop(self) -> None:
        if self._issuers is not None:
            await self._issuers.stop()
        await self._chain.stop()

    def proxy_certificate(self, identity: ServerIdentity) -> bytes:
        """Returns the API server's client certificate and key for aggregated API servers, in PEM. Raises OSError."""
        config = self._config
        if not config.proxy_client_cert_file:
            return identity.proxy
        return b"\n".join(map(read_file, (config.proxy_client_cert_file, config.proxy_client_key_file)))

    def kubelet_certificate(self, identity: ServerIdentity) -> bytes:
        """Returns the API server's client certificate and key for kubelets, in PEM; b"" if it has no CA of its own."""
        if not identity.authority:
            return b""
        from kvcluster.support.security.pki import KeyPair, issue_client

        authority = KeyPair(identity.authority, identity.authority_key)
        return b"".join(issue_client(authority, KUBELET_CLIENT_NAME, ADMIN_GROUPS))
