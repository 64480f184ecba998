"""API server configuration: each field with its flag, for `apiserver up` and `apiserver serve`.

Flags have the same names and meanings as in kube-apiserver. A few, such as --tls and --max-events, exist only here.
Upstream: cmd/kube-apiserver/app/options.
"""

import ipaddress
import math
import sys
from collections.abc import Mapping
from operator import attrgetter
from typing import Annotated, Literal, NamedTuple

from apiserver.features import (
    DEFAULT_VERSION,
    RELEASES,
    FeatureSet,
    KubernetesVersion,
    find_features,
    parse_gates,
    parse_version,
)
from apiserver.features.delays import OBSERVER_TIMEOUT_S, REACTION_TIME_S, Delays
from kvcluster.support.configuration.go_flags import parse_int
from kvcluster.support.configuration.settings import DURATION, LIST, Flag, FlagCodec, repr_non_defaults, split_list
from kvcluster.support.errors import ConfigError

KUBERNETES_VERSION = RELEASES[DEFAULT_VERSION]
"""The Kubernetes release that is served by default. A test checks that the documentation names it."""

CERT_DIR_WAY_OUT = "name another directory for certificates with --cert-dir"
"""The advice for a certificate directory that fails the owner check."""
AUTHORIZATION_CONFLICT = (
    "--authorization-config can not be specified when "
    "--authorization-mode or --authorization-webhook-* flags are defined"
)
"""The error of kube-apiserver for a chain of authorizers that is configured in both ways."""

AUDIT_LOG_MB = 100
"""The default size at which the audit log is rotated.

It is the default of lumberjack, with which kube-apiserver writes the log.
"""
PATIENCE_S = 75.0
"""The default time that `explore` gives an operator to recover. kopf retries a failed handler after 60 s."""
TOLERATION_SECONDS = 300
"""The default time for which a pod stays on a node that is not ready or unreachable.

It is the default of kube-apiserver's --default-not-ready-toleration-seconds; then the pod is evicted.
"""

AuthorizationMode = Literal["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"]
"""A value of kube-apiserver's --authorization-mode."""
Runtime = Literal["simulated", "process", "cri"]
"""How pods run: simulated (status only), as processes on the host, or as containers of real images (CRI)."""
Cloud = Literal["simulated", "none"]
"""The cloud provider, which assigns addresses to Services of type LoadBalancer in a cluster with simulated nodes."""


class AccessConfig(NamedTuple):
    """The TLS, authentication and authorization settings of an API server.

    Use it to test a client with real credentials or under RBAC. By default the server uses plain HTTP on a loopback
    address, where the user who started it is an administrator. Each field is also a command-line flag, with the meaning
    that it has in kube-apiserver. The commands turn on `tls` unless they get --insecure, which is `is_exposed` here.

    Example:

        from apiserver import AccessConfig, LocalCluster

        access = AccessConfig(tls=True, authorization_modes=("Node", "RBAC"))
        with LocalCluster(access=access) as cluster:
            print(cluster.url)
    """

    tls: Annotated[
        bool,
        Flag("Serve HTTPS even with --insecure. With `up` and `run`, --store-port then needs a client certificate."),
    ] = False
    cert_dir: Annotated[
        str, Flag("Directory of certificates and keys; missing ones are generated. Default: in memory.")
    ] = ""
    tls_cert_file: Annotated[str, Flag("Certificate file (PEM) for serving HTTPS.")] = ""
    tls_private_key_file: Annotated[str, Flag("Private key file for --tls-cert-file.")] = ""
    tls_min_version: Annotated[
        Literal["VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"],
        Flag("Minimum TLS version that clients may use. Versions before 1.2 are never accepted."),
    ] = "VersionTLS12"
    disable_http2_serving: Annotated[bool, Flag("Offer only HTTP/1.1 on the TLS port.")] = False
    http2_max_streams_per_connection: Annotated[
        int, Flag("Number of requests that a client may have open on one HTTP/2 connection. 0 means 100.")
    ] = 0
    goaway_chance: Annotated[
        float, Flag("Share of the HTTP/2 requests whose connection gets a graceful GOAWAY, from 0 to 0.02.")
    ] = 0.0
    client_ca_file: Annotated[str, Flag("CA file for verifying client certificates. Default: the generated CA.")] = ""
    token_auth_file: Annotated[str, Flag('File of bearer tokens, one per line: token,user,uid,"group1,group2".')] = ""
    requestheader_client_ca_file: Annotated[
        str, Flag("CA file for verifying front proxies, which pass the user in request headers.")
    ] = ""
    requestheader_allowed_names: Annotated[
        tuple[str, ...], Flag("Common Names that front proxies may have, separated by commas. Default: any.", LIST)
    ] = ()
    requestheader_username_headers: Annotated[
        tuple[str, ...],
        Flag("Request headers with the username, separated by commas. The first one present is used.", LIST),
    ] = ("X-Remote-User",)
    requestheader_group_headers: Annotated[
        tuple[str, ...], Flag("Request headers with the user's groups, separated by commas.", LIST)
    ] = ("X-Remote-Group",)
    requestheader_extra_headers_prefix: Annotated[
        tuple[str, ...], Flag("Prefixes of request headers with extra user attributes, separated by commas.", LIST)
    ] = ("X-Remote-Extra-",)
    requestheader_uid_headers: Annotated[
        tuple[str, ...], Flag("Request headers with the user's UID, separated by commas.", LIST)
    ] = ("X-Remote-Uid",)
    authorization_modes: Annotated[
        tuple[AuthorizationMode, ...],
        Flag(
            "Authorization modes, separated by commas: AlwaysAllow, AlwaysDeny, Node, RBAC, Webhook. Default: RBAC; for "
            "`serve`, AlwaysAllow.",
            LIST,
            name="authorization-mode",
        ),
    ] = ()
    """Without a mode, a cluster authorizes by RBAC. An API server alone allows every request, as kube-apiserver does."""
    authorization_config: Annotated[
        str,
        Flag("AuthorizationConfiguration file, instead of the other authorization flags."),
    ] = ""
    authorization_webhook_config_file: Annotated[str, Flag("Kubeconfig file of the webhook for the mode Webhook.")] = ""
    authorization_webhook_version: Annotated[
        str, Flag("Version of the SubjectAccessReviews that the webhook gets: v1 or v1beta1.")
    ] = "v1beta1"
    authorization_webhook_cache_authorized_ttl_s: Annotated[
        float,
        Flag(
            "How long the webhook's permissions are cached.",
            DURATION,
            name="authorization-webhook-cache-authorized-ttl",
        ),
    ] = 300.0
    authorization_webhook_cache_unauthorized_ttl_s: Annotated[
        float,
        Flag(
            "How long the webhook's other responses are cached.",
            DURATION,
            name="authorization-webhook-cache-unauthorized-ttl",
        ),
    ] = 30.0
    anonymous_auth: Annotated[bool | None, Flag("Accept requests without credentials, as system:anonymous.")] = None
    """With the authorization mode AlwaysAllow, such requests can reach only the health checks and /version."""
    service_account_issuers: Annotated[
        tuple[str, ...],
        Flag(
            "Issuer of service account tokens. Can be repeated; the first one issues new tokens.",
            name="service-account-issuer",
        ),
    ] = ("https://kubernetes.default.svc",)
    service_account_signing_key_file: Annotated[str, Flag("Private key file for signing service account tokens.")] = ""
    service_account_key_files: Annotated[
        tuple[str, ...],
        Flag("Key file for verifying service account tokens. Can be repeated.", name="service-account-key-file"),
    ] = ()
    service_account_max_token_expiration_s: Annotated[
        int,
        Flag(
            "Maximum lifetime of a service account token, such as 24h; 0 means no limit.",
            DURATION,
            name="service-account-max-token-expiration",
        ),
    ] = 0
    service_account_extend_token_expiration: Annotated[
        bool, Flag("Extend projected tokens to a year, for clients that read them only once.")
    ] = True
    api_audiences: Annotated[
        tuple[str, ...], Flag("Audiences that tokens must be for, separated by commas. Default: the issuer.", LIST)
    ] = ()
    is_exposed: Annotated[
        bool,
        Flag(
            "Serve plain HTTP without credentials, unless another flag needs them. Everyone who can connect has full "
            "access: all users of the host, and other hosts if the address is not loopback.",
            name="insecure",
        ),
    ] = False
    bootstrap_token_auth: Annotated[
        bool | None,
        Flag(
            "Accept the bootstrap tokens in kube-system. Default: with the authorization mode Node.",
            name="enable-bootstrap-token-auth",
        ),
    ] = None
    proxy_client_cert_file: Annotated[
        str, Flag("Client certificate file for aggregated API servers. Default: one that is generated.")
    ] = ""
    proxy_client_key_file: Annotated[str, Flag("Private key file for --proxy-client-cert-file.")] = ""
    oidc_issuer_url: Annotated[str, Flag("HTTPS URL of an OpenID Connect issuer whose ID tokens are accepted.")] = ""
    oidc_client_id: Annotated[str, Flag("Audience that ID tokens must be for. Required with --oidc-issuer-url.")] = ""
    oidc_ca_file: Annotated[str, Flag("CA file for verifying the issuer. Default: the CAs of the host.")] = ""
    oidc_username_claim: Annotated[str, Flag("Claim with the username.")] = "sub"
    oidc_username_prefix: Annotated[
        str, Flag("Prefix of usernames; - means none. Default: the issuer's URL and #, except for the claim email.")
    ] = ""
    oidc_groups_claim: Annotated[str, Flag("Claim with the user's groups.")] = ""
    oidc_groups_prefix: Annotated[str, Flag("Prefix of the groups from --oidc-groups-claim.")] = ""
    oidc_required_claims: Annotated[
        tuple[str, ...], Flag("CLAIM=VALUE that ID tokens must have. Can be repeated.", name="oidc-required-claim")
    ] = ()
    oidc_signing_algs: Annotated[
        tuple[str, ...], Flag("Algorithms that ID tokens may be signed with, separated by commas.", LIST)
    ] = ("RS256",)
    authentication_config: Annotated[
        str, Flag("AuthenticationConfiguration file, with OIDC issuers and the paths for anonymous requests.")
    ] = ""

    def __repr__(self) -> str:
        return repr_non_defaults(self)

    @property
    def serves_tls(self) -> bool:
        """Whether the server serves HTTPS."""
        return self.tls or bool(self.tls_cert_file)

    @property
    def has_oidc_flags(self) -> bool:
        """Whether one of the `oidc_*` fields is set."""
        return _get_oidc_fields(self) != _DEFAULT_OIDC_FIELDS

    @property
    def has_external_authentication(self) -> bool:
        """Whether `authentication_config` or one of the `oidc_*` fields is set."""
        return bool(self.authentication_config) or self.has_oidc_flags

    @property
    def has_default_authorization(self) -> bool:
        """Whether no setting names an authorizer."""
        return not self.authorization_modes and not self.authorization_config

    @property
    def is_open(self) -> bool:
        """Whether the server's port is plain HTTP, on which a client without credentials is an administrator."""
        return (
            not self.serves_tls
            and not self.token_auth_file
            and not self.has_external_authentication
            and self.anonymous_auth is None
            and self.authorization_modes in ((), ("AlwaysAllow",))
            and not self.authorization_config
            and not self.authorization_webhook_config_file
        )


_get_oidc_fields = attrgetter(*(field for field in AccessConfig._fields if field.startswith("oidc_")))
_DEFAULT_OIDC_FIELDS = _get_oidc_fields(AccessConfig())


def find_oidc_flags_problem(access: AccessConfig) -> str:
    """Returns why these settings are invalid if any --oidc-* flag is set, or ""."""
    if access.authentication_config:
        return "authentication-config file and oidc-* flags are mutually exclusive"
    if not access.oidc_issuer_url or not access.oidc_client_id:
        return "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set"
    return ""


class AuditConfig(NamedTuple):
    """The settings of the audit log. Use it to record which user sent which request.

    Example:

        from apiserver import ApiServerConfig, AuditConfig

        server = ApiServerConfig(audit=AuditConfig(log_path="audit.log", policy_file="policy.yaml"))
    """

    log_path: Annotated[
        str,
        Flag("File for the audit log; - means standard output. Default: there is no audit log.", name="audit-log-path"),
    ] = ""
    policy_file: Annotated[
        str, Flag("Audit policy: which requests are logged, and how much of them.", name="audit-policy-file")
    ] = ""
    max_size_mb: Annotated[
        int,
        Flag(
            "Size in megabytes at which the audit log is rotated; 0 means never, or before 1.36 the default.",
            name="audit-log-maxsize",
            min=0,
        ),
    ] = AUDIT_LOG_MB
    max_backups: Annotated[
        int, Flag("Maximum number of old audit logs to keep; 0 means all.", name="audit-log-maxbackup", min=0)
    ] = 0
    max_age_days: Annotated[
        int, Flag("Days for which old audit logs are kept; 0 means forever.", name="audit-log-maxage", min=0)
    ] = 0


class KubeletConfig(NamedTuple):
    """The settings for the API server's connections to real kubelets, for logs, exec and metrics.

    Example:

        from apiserver import ApiServerConfig, KubeletConfig

        server = ApiServerConfig(kubelets=KubeletConfig(address_types=("Hostname",), authority_file="ca.crt"))
    """

    address_types: Annotated[
        tuple[str, ...],
        Flag(
            "Node address types for reaching kubelets, in order of preference, separated by commas.",
            LIST,
            name="kubelet-preferred-address-types",
        ),
    ] = ("InternalIP", "ExternalIP", "InternalDNS", "ExternalDNS", "Hostname")
    authority_file: Annotated[
        str,
        Flag(
            "CA file for verifying the certificates of kubelets. Default: they are not verified.",
            name="kubelet-certificate-authority",
        ),
    ] = ""
    certificate_file: Annotated[
        str,
        Flag(
            "Client certificate file for kubelets. Default: one signed by the generated CA.",
            name="kubelet-client-certificate",
        ),
    ] = ""
    key_file: Annotated[str, Flag("Private key file for --kubelet-client-certificate.", name="kubelet-client-key")] = ""


def _parse_range(flag: str, value: str) -> tuple[int, int]:
    first, dash, last = value.partition("-")
    if not (dash and first.isdigit() and last.isdigit() and 1 <= int(first) <= int(last) <= 65535):
        raise ConfigError(f"--{flag} {value}: expected FIRST-LAST")
    return int(first), int(last)


def _parse_version_flag(flag: str, pin: str) -> KubernetesVersion:
    try:
        return parse_version(pin)
    except ConfigError as error:
        raise ConfigError(f"--{flag}: {error}") from None


VERSION_METAVAR = f"[{'|'.join(RELEASES)}]"
_VERSION_PIN = FlagCodec(_parse_version_flag, str)
PORT_RANGE = FlagCodec(_parse_range, lambda ports: f"{ports[0]}-{ports[1]}")
"""The flag format of a port range: the first and the last port, such as 30000-32767."""


def _parse_address(flag: str, value: str) -> str:
    try:
        return str(ipaddress.ip_address(value.strip())) if value else ""
    except ValueError:
        raise ConfigError(f'--{flag}: expected an IP address, not "{value}"') from None


IP_ADDRESS = FlagCodec(_parse_address, str)
"""The flag format of an IP address, which may be empty."""
LIMIT = FlagCodec(lambda flag, value: parse_int(f"--{flag}", value) or sys.maxsize, str)
"""The flag format of a limit, in which 0 stands for the largest number."""


class ApiServerConfig(NamedTuple):
    """The configuration of an API server. Use it for settings that `LocalCluster` has no argument for.

    Example:

        from apiserver import ApiServerConfig, LocalCluster

        cluster = LocalCluster(server=ApiServerConfig(node_ports=(30000, 30100), event_ttl_s=600))
    """

    host: Annotated[str, Flag("Address that the API server listens on.")] = "127.0.0.1"
    port: int = 0
    """The TCP port; 0 selects a free one. The flags of `up` and `serve` have other defaults."""
    version: Annotated[
        KubernetesVersion,
        Flag(
            "Kubernetes version whose API and behavior are served.",
            _VERSION_PIN,
            name="kubernetes-version",
            metavar=VERSION_METAVAR,
        ),
    ] = DEFAULT_VERSION
    feature_gates: Annotated[
        tuple[str, ...], Flag("Feature gates to set, separated by commas, such as HPAScaleToZero=true.", LIST)
    ] = ()
    runtime_config: Annotated[
        tuple[str, ...],
        Flag("API versions and resources to enable or disable, separated by commas, such as batch/v1=false.", LIST),
    ] = ()
    delays: Annotated[
        Delays,
        Flag(
            "With realistic, effects take as long as in Kubernetes, such as 5 s for deleting a namespace. "
            "It finds missing waits. With observed, a pod also keeps each state until a client has seen it."
        ),
    ] = "fast"
    observer_user_agent: Annotated[
        str, Flag("With --delays observed: User-Agent of the client that must see each state. Default: any client.")
    ] = ""
    observer_user: Annotated[
        str, Flag("With --delays observed: user name of the client that must see each state. Default: any user.")
    ] = ""
    observer_timeout_s: Annotated[
        float,
        Flag(
            "With --delays observed: how long a pod's state waits for a client to see it, such as 10s.",
            DURATION,
            name="observer-timeout",
        ),
    ] = OBSERVER_TIMEOUT_S
    reaction_time_s: Annotated[
        float,
        Flag(
            "How long clients must be quiet after a watch event before a virtual clock jumps far; 0 means no wait.",
            DURATION,
            name="reaction-time",
        ),
    ] = REACTION_TIME_S
    compaction_interval_s: Annotated[
        float,
        Flag(
            "Time between compactions of the store, such as 5m0s; 0 means never.",
            DURATION,
            name="etcd-compaction-interval",
        ),
    ] = 300.0
    seed: int | None = None
    """A random seed that makes UIDs and generated names reproducible. With None they are random."""
    access: AccessConfig = AccessConfig()
    service_networks: Annotated[
        tuple[str, ...],
        Flag(
            "CIDR for the cluster IPs of Services; for dual stack, two CIDRs separated by a comma.",
            LIST,
            name="service-cluster-ip-range",
        ),
    ] = ("10.96.0.0/16",)
    node_ports: Annotated[
        tuple[int, int],
        Flag("Range of node ports for services: FIRST-LAST.", PORT_RANGE, name="service-node-port-range"),
    ] = (30000, 32767)
    disabled_admission: Annotated[
        tuple[str, ...],
        Flag("Admission plugins to disable, separated by commas.", LIST, name="disable-admission-plugins"),
    ] = ()
    enabled_admission: Annotated[
        tuple[str, ...],
        Flag(
            "Admission plugins to enable besides the default ones, separated by commas.",
            LIST,
            name="enable-admission-plugins",
        ),
    ] = ()
    allow_privileged: Annotated[bool, Flag("Allow privileged containers.")] = True
    """True, as in kubeadm clusters. The flag of `serve` is false by default, as in kube-apiserver."""
    max_requests_in_flight: Annotated[
        int,
        Flag(
            "Maximum number of reads in flight; further ones get status 429. 0 means no limit.",
            LIMIT,
            name="max-requests-inflight",
            min=1,
        ),
    ] = 400
    max_mutating_in_flight: Annotated[
        int,
        Flag(
            "Maximum number of writes in flight; further ones get status 429. 0 means no limit.",
            LIMIT,
            name="max-mutating-requests-inflight",
            min=1,
        ),
    ] = 200
    has_own_nodes: bool = False
    """Whether kvcluster runs the nodes.

    If so, metrics.k8s.io serves the metrics of their kubelets, and the server warns about objects that have no effect
    on such nodes.
    """
    defaults_to_rbac: bool = False
    """Whether the server authorizes by RBAC if `access` names no authorizer. Every cluster sets it."""
    has_metrics_api: bool = True
    """With False, metrics.k8s.io is not served even for our own nodes, as in a cluster without metrics-server."""
    event_ttl_s: Annotated[
        int, Flag("How long events are kept, such as 1h0m0s.", DURATION, name="event-ttl", min=1)
    ] = 3600
    max_events: Annotated[int, Flag("Maximum number of events to keep; beyond it the oldest are deleted.", min=1)] = (
        50_000
    )
    max_logged_requests: Annotated[
        int, Flag("With --test-api: number of requests that the request log keeps.", min=1)
    ] = 10_000
    """The number of requests that `kube.requests` keeps. A larger log also keeps more bodies, about 3 KiB per request."""
    max_log_lines: Annotated[
        int, Flag("With --test-api: number of lines that the log of a simulated container keeps.", min=1)
    ] = 10_000
    """The number of lines that a simulated container's log keeps. A longer log may also be larger, about 1 KiB per line."""
    audit: AuditConfig = AuditConfig()
    kubelets: KubeletConfig = KubeletConfig()
    advertise_address: Annotated[
        str,
        Flag(
            "IP address in the endpoints of the Service default/kubernetes. Default: the one that the server listens on.",
            IP_ADDRESS,
        ),
    ] = ""
    endpoint_reconciler: Annotated[
        Literal["lease", "master-count", "none"],
        Flag("With none, the Service default/kubernetes gets no endpoints.", name="endpoint-reconciler-type"),
    ] = "lease"
    not_ready_toleration_s: Annotated[
        int,
        Flag(
            "Default for the seconds that a pod stays on a node that is not ready.",
            name="default-not-ready-toleration-seconds",
        ),
    ] = TOLERATION_SECONDS
    unreachable_toleration_s: Annotated[
        int,
        Flag(
            "Default for the seconds that a pod stays on an unreachable node.",
            name="default-unreachable-toleration-seconds",
        ),
    ] = TOLERATION_SECONDS
    rejects_aggregated_redirects: Annotated[
        bool,
        Flag(
            "Respond with status 502 if an aggregated API server redirects.",
            name="aggregator-reject-forwarding-redirect",
        ),
    ] = True
    creates_default_accounts: bool = True
    """Whether the initial namespaces get the ServiceAccount `default` at the start, before a controller could create it."""

    def __repr__(self) -> str:
        return repr_non_defaults(self)


def check_observer(config: ApiServerConfig, *, has_simulated_nodes: bool) -> None:
    """Raises ValueError unless the settings of `delays="observed"` can take effect.

    `has_simulated_nodes` says whether such nodes can run in the process of the API server.
    """
    if config.delays != "observed":
        if config.observer_user_agent or config.observer_user or config.observer_timeout_s != OBSERVER_TIMEOUT_S:
            raise ValueError(f'the settings of the observer need the delays "observed", not "{config.delays}"')
    elif not has_simulated_nodes:
        raise ValueError('the delays "observed" need simulated nodes in the process of the API server')
    elif not 0 < config.observer_timeout_s < math.inf:
        raise ValueError(f"the timeout of the observer must be positive and finite, not {config.observer_timeout_s}")


def features_of(server: ApiServerConfig) -> FeatureSet:
    """Returns the features of a server's version and its gates. Raises ConfigError if one of them is invalid."""
    return find_features(server.version, parse_gates(server.feature_gates), allows_privileged=server.allow_privileged)


Switches = Mapping[str, bool] | str
"""Names with boolean values: a mapping, or a string as for a flag, such as "First=true,Second=false"."""


def add_features(
    server: ApiServerConfig, version: str | None, feature_gates: Switches, runtime_config: Switches
) -> ApiServerConfig:
    """Returns the configuration with these arguments of a cluster. Raises ValueError if it has another version."""
    configured = parse_version(server.version)
    chosen = parse_version(version) if version else configured
    if configured not in (DEFAULT_VERSION, chosen):
        raise ValueError("version and server.version differ; set only one of them")
    return server._replace(
        version=chosen,
        feature_gates=(*server.feature_gates, *_split_switches(feature_gates)),
        runtime_config=(*server.runtime_config, *_split_switches(runtime_config)),
    )


def _split_switches(switches: Switches) -> tuple[str, ...]:
    if isinstance(switches, str):
        return split_list(switches)
    return tuple(f"{name}={str(value).lower()}" for name, value in switches.items())


class ExtraMount(NamedTuple):
    """A file or directory of the host, and its path on real nodes, like an entry of kind's `extraMounts`.

    A hostPath volume is a path of the node, and reaches the host's files only through such a mount.

    Attributes:
        host_path: An absolute path without symlinks.
        node_path: A normalized absolute path, as hostPath volumes name it.
        read_only: Whether pods may only read the files, whatever their volumeMounts say.
        node: The name of the only node that has the mount; "" stands for all nodes.
    """

    host_path: str
    node_path: str
    read_only: bool = False
    node: str = ""

    @property
    def argument(self) -> str:
        """The value of --extra-mount that gives the nodes of another process this mount."""
        return f"{self.host_path}:{self.node_path}:{'ro' if self.read_only else 'rw'}"
