"""The configuration of an API server: each field with its flag, for `apiserver up` and `apiserver serve`.

Flags have the names and the meaning that they have for kube-apiserver. --tls, --insecure and --max-events exist only here.
"""

from typing import Annotated, Literal, NamedTuple

from kvcluster.configuration.settings import DURATION, LIST, Flag, Form, show_changes
from kvcluster.errors import ConfigError

KUBERNETES_VERSION = "1.37.1"
"""The version whose API and behaviour are served. All other places take it from here, and a test checks the documentation."""
KUBERNETES_MINOR = int(KUBERNETES_VERSION.split(".")[1])

AuthorizationMode = Literal["AlwaysAllow", "AlwaysDeny", "Node", "RBAC"]
"""A value of kube-apiserver's --authorization-mode."""
Runtime = Literal["simulated", "process", "cri"]
"""How pods run: they only have a status, they are processes of this host, or they are containers of real images."""
Cloud = Literal["simulated", "none"]
"""What gives Services of type LoadBalancer an address in a cluster with simulated nodes."""


class AccessConfig(NamedTuple):
    """TLS, authentication and authorization.

    By default the server uses plain HTTP on a loopback address, without authentication, and every request is allowed.
    """

    tls: Annotated[bool, Flag("Serve HTTPS, with a certificate that is generated at the start.")] = False
    cert_dir: Annotated[
        str, Flag("Directory of certificates and keys; missing ones are generated. Default: in memory.")
    ] = ""
    tls_cert_file: Annotated[str, Flag("Certificate file (PEM) for serving HTTPS.")] = ""
    tls_private_key_file: Annotated[str, Flag("Private key file for --tls-cert-file.")] = ""
    tls_min_version: Annotated[
        Literal["VersionTLS12", "VersionTLS13"], Flag("Oldest version of TLS that clients may use.")
    ] = "VersionTLS12"
    client_ca_file: Annotated[str, Flag("CA file for checking client certificates. Default: the generated CA.")] = ""
    token_auth_file: Annotated[str, Flag('File of bearer tokens, one per line: token,user,uid,"group1,group2".')] = ""
    requestheader_client_ca_file: Annotated[
        str, Flag("CA file for checking proxies that name the user in request headers.")
    ] = ""
    requestheader_allowed_names: Annotated[
        tuple[str, ...], Flag("Common Names that these proxies may have, separated by commas. Default: any.", LIST)
    ] = ()
    requestheader_username_headers: Annotated[
        tuple[str, ...],
        Flag("Headers in which they name the user, separated by commas. The first in a request counts.", LIST),
    ] = ("X-Remote-User",)
    requestheader_group_headers: Annotated[
        tuple[str, ...], Flag("Headers in which they name the user's groups, separated by commas.", LIST)
    ] = ("X-Remote-Group",)
    requestheader_extra_headers_prefix: Annotated[
        tuple[str, ...], Flag("Prefixes of headers with further facts about the user, separated by commas.", LIST)
    ] = ("X-Remote-Extra-",)
    requestheader_uid_headers: Annotated[
        tuple[str, ...], Flag("Headers in which they give the user's uid, separated by commas.", LIST)
    ] = ("X-Remote-Uid",)
    authorization_modes: Annotated[
        tuple[AuthorizationMode, ...],
        Flag(
            "Authorization modes, separated by commas: AlwaysAllow, AlwaysDeny, Node, RBAC.",
            LIST,
            name="authorization-mode",
        ),
    ] = ("AlwaysAllow",)
    anonymous_auth: Annotated[bool | None, Flag("Accept requests without credentials, as system:anonymous.")] = None
    """None: unless the authorization mode is AlwaysAllow, as in kube-apiserver."""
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
        Flag("Key file for checking service account tokens. Can be repeated.", name="service-account-key-file"),
    ] = ()
    service_account_max_token_expiration_s: Annotated[
        int,
        Flag(
            "Longest lifetime of a service account token in seconds; 0 means no limit.",
            name="service-account-max-token-expiration",
            min=0,
        ),
    ] = 0
    service_account_extend_token_expiration: Annotated[
        bool, Flag("Let tokens in pods be valid for a year, for programs that read them only once.")
    ] = True
    api_audiences: Annotated[
        tuple[str, ...], Flag("Audiences that tokens must be for, separated by commas. Default: the issuer.", LIST)
    ] = ()
    is_exposed: Annotated[
        bool, Flag("Allow other addresses than loopback without TLS and authorization.", name="insecure")
    ] = False

    def __repr__(self) -> str:
        return show_changes(self)

    @property
    def serves_tls(self) -> bool:
        """Whether the server speaks HTTPS."""
        return self.tls or bool(self.tls_cert_file)

    @property
    def is_open(self) -> bool:
        """Whether all requests are allowed, without authentication."""
        return (
            not self.serves_tls
            and not self.token_auth_file
            and self.anonymous_auth is None
            and self.authorization_modes == ("AlwaysAllow",)
        )


class AuditConfig(NamedTuple):
    """The audit log."""

    log_path: Annotated[
        str,
        Flag("File for the audit log; - means standard output. Default: there is no audit log.", name="audit-log-path"),
    ] = ""
    policy_file: Annotated[
        str, Flag("Audit policy: which requests are logged, and how much of them.", name="audit-policy-file")
    ] = ""
    max_size_mb: Annotated[
        int, Flag("Megabytes at which a new audit log is begun.", name="audit-log-maxsize", min=1)
    ] = 100
    max_backups: Annotated[
        int, Flag("Most old audit logs that are kept; 0 means all.", name="audit-log-maxbackup", min=0)
    ] = 0
    max_age_days: Annotated[
        int, Flag("Days for which old audit logs are kept; 0 means for ever.", name="audit-log-maxage", min=0)
    ] = 0


class KubeletConfig(NamedTuple):
    """How the API server reaches the kubelets of real machines, for logs, commands and metrics."""

    address_types: Annotated[
        tuple[str, ...],
        Flag(
            "Which of a node's addresses is used, the first type that it has: separated by commas.",
            LIST,
            name="kubelet-preferred-address-types",
        ),
    ] = ("InternalIP", "ExternalIP", "InternalDNS", "ExternalDNS", "Hostname")
    authority_file: Annotated[
        str,
        Flag(
            "CA file for checking the certificates of kubelets. Default: they are not checked.",
            name="kubelet-certificate-authority",
        ),
    ] = ""
    certificate_file: Annotated[
        str,
        Flag(
            "Certificate file that kubelets are shown. Default: one of the generated CA.",
            name="kubelet-client-certificate",
        ),
    ] = ""
    key_file: Annotated[str, Flag("Private key file for --kubelet-client-certificate.", name="kubelet-client-key")] = ""


def _parse_range(flag: str, text: str) -> tuple[int, int]:
    first, dash, last = text.partition("-")
    if not (dash and first.isdigit() and last.isdigit() and 1 <= int(first) <= int(last) <= 65535):
        raise ConfigError(f"--{flag} {text}: expected FIRST-LAST")
    return int(first), int(last)


PORT_RANGE = Form(_parse_range, lambda ports: f"{ports[0]}-{ports[1]}")
"""The first and the last port, written like 30000-32767."""


class ApiServerConfig(NamedTuple):
    """The configuration of an API server."""

    host: Annotated[str, Flag("Address that the API server listens on.")] = "127.0.0.1"
    port: int = 0
    """0: any free port. The flags of `up` and `serve` have other defaults."""
    compaction_interval_s: Annotated[
        float,
        Flag(
            "Time between compactions of the store, such as 5m0s; 0 means never.",
            DURATION,
            name="etcd-compaction-interval",
        ),
    ] = 300.0
    seed: int | None = None
    """Makes uids and generated names reproducible; None: random."""
    access: AccessConfig = AccessConfig()
    service_networks: Annotated[
        tuple[str, ...],
        Flag(
            "Network for service addresses; for two IP families, two networks separated by a comma.",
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
        Flag("Admission plugins to turn off, separated by commas.", LIST, name="disable-admission-plugins"),
    ] = ()
    max_requests_in_flight: Annotated[
        int, Flag("Most reads served at a time; further ones get status 429.", name="max-requests-inflight", min=1)
    ] = 400
    max_mutating_in_flight: Annotated[
        int,
        Flag(
            "Most writes served at a time; further ones get status 429.", name="max-mutating-requests-inflight", min=1
        ),
    ] = 200
    has_own_nodes: bool = False
    """Whether the nodes are those of this project. Then metrics.k8s.io has what their kubelets measure, and objects that have no
    effect on them cause warnings."""
    event_ttl_s: Annotated[
        int, Flag("How long events are kept, such as 1h0m0s.", DURATION, name="event-ttl", min=1)
    ] = 3600
    max_events: Annotated[int, Flag("Most events that are kept; then the oldest are deleted.", min=1)] = 50_000
    audit: AuditConfig = AuditConfig()
    kubelets: KubeletConfig = KubeletConfig()

    def __repr__(self) -> str:
        return show_changes(self)
