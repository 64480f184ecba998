"""The table of kube-apiserver's flags: what `apiserver serve` does with each of them.

    HONORED    it is a field of ServeOptions or ApiServerConfig, with the same meaning
    ignored    it is accepted without effect, because it tunes something that this server lacks, or that clients cannot observe
    rejected   it is an error with a reason, unless its value turns the feature off

A flag is never ignored if the server would then accept a request that kube-apiserver rejects, or be less secure.

Upstream: cmd/kube-apiserver/app/options, as of 1.34, with the deprecated flags that its --help omits.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

ValueType = Literal["bool", "int", "float", "duration", "string"]


class UpstreamFlag(NamedTuple):
    """What `apiserver serve` does with a flag of kube-apiserver, and why."""

    treatment: Literal["honored", "ignored", "rejected"]
    reason: str = ""
    type: ValueType = "string"
    """The type of the value. An invalid value is an error even if the flag is ignored."""
    harmless: tuple[object, ...] = ()
    """The values with which a rejected flag is accepted, because they ask for what this server does anyway."""


HONORED = UpstreamFlag("honored")


def _ignored(value_type: ValueType, reason: str) -> UpstreamFlag:
    return UpstreamFlag("ignored", reason, value_type)


def _rejected(reason: str, value_type: ValueType = "string", harmless: tuple[object, ...] = ("",)) -> UpstreamFlag:
    return UpstreamFlag("rejected", reason, value_type, harmless)


_AUDIT_LOG = "each audit event is written at once, whole and uncompressed"
_AUDIT_WEBHOOK = "it applies only with --audit-webhook-config-file"
_CACHE = "every resource has a watch cache, which sizes itself"
_EMULATION = "it applies only with --emulated-version"
_KUBELETS = "kubelets are reached at the port in the status of their Node, with fixed timeouts"
_LEADERS = "there is no coordinated leader election"
_LOGS = "the log is plain text on standard error"
_METRICS = "the metrics are fixed"
_PEERS = "requests are not forwarded to other API servers"
_PROFILING = "there is no Go profiler"
_SHUTDOWN = "the server stops at once"
_TIMEOUTS = "the timeouts are fixed"
_TOKEN_WEBHOOK = "it applies only with --authentication-token-webhook-config-file"
_TUNING = "it tunes an internal part of kube-apiserver"
_USE_CREDENTIALS = "there is no token webhook; use OIDC, client certificates or --token-auth-file"
_USE_RBAC = "there is no ABAC; use RBAC or a webhook"

UPSTREAM_FLAGS: dict[str, UpstreamFlag] = {
    # Generic
    "advertise-address": HONORED,
    "cors-allowed-origins": _rejected("there is no CORS"),
    "emulated-version": _rejected("use --kubernetes-version"),
    "emulation-forward-compatible": _ignored("bool", _EMULATION),
    "external-hostname": _ignored("string", "the server builds no external URLs"),
    "feature-gates": HONORED,
    "goaway-chance": HONORED,
    "livez-grace-period": _ignored("duration", _TIMEOUTS),
    "max-mutating-requests-inflight": HONORED,
    "max-requests-inflight": HONORED,
    "min-compatibility-version": _rejected("there are no defaults for a rollback; use --feature-gates"),  # since 1.35
    "min-request-timeout": _ignored("int", _TIMEOUTS),
    "request-timeout": _ignored("duration", _TIMEOUTS),
    "runtime-config-emulation-forward-compatible": _ignored("bool", _EMULATION),
    "shutdown-delay-duration": _ignored("duration", _SHUTDOWN),
    "shutdown-send-retry-after": _ignored("bool", _SHUTDOWN),
    "shutdown-watch-termination-grace-period": _ignored("duration", _SHUTDOWN),
    "storage-initialization-timeout": _ignored("duration", _TIMEOUTS),
    "strict-transport-security-directives": _rejected("there is no HSTS header"),
    # Etcd
    "delete-collection-workers": _ignored("int", _TUNING),
    "enable-garbage-collector": _rejected(
        "a deletion always sets the finalizers of its propagation policy", "bool", (True,)
    ),
    "encryption-provider-config": _rejected("there is no encryption at rest"),
    "encryption-provider-config-automatic-reload": _ignored(
        "bool", "it applies only with --encryption-provider-config"
    ),
    "etcd-cafile": HONORED,
    "etcd-certfile": HONORED,
    "etcd-compaction-interval": HONORED,
    "etcd-count-metric-poll-period": _ignored("duration", _METRICS),
    "etcd-db-metric-poll-interval": _ignored("duration", _METRICS),
    "etcd-healthcheck-timeout": _ignored("duration", _TIMEOUTS),
    "etcd-keyfile": HONORED,
    "etcd-prefix": HONORED,
    "etcd-readycheck-timeout": _ignored("duration", _TIMEOUTS),
    "etcd-servers": HONORED,
    "etcd-servers-overrides": _rejected("all resources are in one store"),
    "lease-reuse-duration-seconds": _ignored("int", _TUNING),
    "storage-backend": _rejected("the only backend is etcd3", harmless=("", "etcd3")),
    "storage-media-type": _ignored("string", "objects are stored as JSON"),
    "watch-cache": _ignored("bool", _CACHE),
    "watch-cache-sizes": _ignored("string", _CACHE),
    # Secure serving
    "bind-address": HONORED,
    "cert-dir": HONORED,
    "disable-http2-serving": HONORED,
    "http2-max-streams-per-connection": HONORED,
    "permit-address-sharing": _ignored("bool", "a port can always be reused after a restart"),
    "permit-port-sharing": _rejected("a port cannot be shared between servers", "bool", (False,)),
    "secure-port": HONORED,
    "tls-cert-file": HONORED,
    "tls-cipher-suites": _rejected("the cipher suites are those of Python's ssl module"),
    "tls-curve-preferences": _rejected("the curves are always the defaults of kube-apiserver"),  # since 1.36
    "tls-min-version": HONORED,
    "tls-private-key-file": HONORED,
    "tls-sni-cert-key": _rejected("there is one serving certificate, that of --tls-cert-file"),
    # Auditing
    "audit-log-batch-buffer-size": _ignored("int", _AUDIT_LOG),
    "audit-log-batch-max-size": _ignored("int", _AUDIT_LOG),
    "audit-log-batch-max-wait": _ignored("duration", _AUDIT_LOG),
    "audit-log-batch-throttle-burst": _ignored("int", _AUDIT_LOG),
    "audit-log-batch-throttle-enable": _ignored("bool", _AUDIT_LOG),
    "audit-log-batch-throttle-qps": _ignored("float", _AUDIT_LOG),
    "audit-log-compress": _ignored("bool", _AUDIT_LOG),
    "audit-log-format": _rejected("the only format is json", harmless=("json",)),
    "audit-log-maxage": HONORED,
    "audit-log-maxbackup": HONORED,
    "audit-log-maxsize": HONORED,
    "audit-log-mode": _ignored("string", _AUDIT_LOG),
    "audit-log-path": HONORED,
    "audit-log-truncate-enabled": _ignored("bool", _AUDIT_LOG),
    "audit-log-truncate-max-batch-size": _ignored("int", _AUDIT_LOG),
    "audit-log-truncate-max-event-size": _ignored("int", _AUDIT_LOG),
    "audit-log-version": _rejected("the only version is audit.k8s.io/v1", harmless=("audit.k8s.io/v1",)),
    "audit-policy-file": HONORED,
    "audit-webhook-batch-buffer-size": _ignored("int", _AUDIT_WEBHOOK),
    "audit-webhook-batch-max-size": _ignored("int", _AUDIT_WEBHOOK),
    "audit-webhook-batch-max-wait": _ignored("duration", _AUDIT_WEBHOOK),
    "audit-webhook-batch-throttle-burst": _ignored("int", _AUDIT_WEBHOOK),
    "audit-webhook-batch-throttle-enable": _ignored("bool", _AUDIT_WEBHOOK),
    "audit-webhook-batch-throttle-qps": _ignored("float", _AUDIT_WEBHOOK),
    "audit-webhook-config-file": _rejected("audit events go only to --audit-log-path"),
    "audit-webhook-initial-backoff": _ignored("duration", _AUDIT_WEBHOOK),
    "audit-webhook-mode": _ignored("string", _AUDIT_WEBHOOK),
    "audit-webhook-truncate-enabled": _ignored("bool", _AUDIT_WEBHOOK),
    "audit-webhook-truncate-max-batch-size": _ignored("int", _AUDIT_WEBHOOK),
    "audit-webhook-truncate-max-event-size": _ignored("int", _AUDIT_WEBHOOK),
    "audit-webhook-version": _ignored("string", _AUDIT_WEBHOOK),
    # Features
    "contention-profiling": _ignored("bool", _PROFILING),
    "debug-socket-path": _rejected(_PROFILING),
    "enable-priority-and-fairness": _ignored("bool", "only the two max-in-flight limits apply"),
    "profiling": _ignored("bool", _PROFILING),
    # Authentication
    "anonymous-auth": HONORED,
    "api-audiences": HONORED,
    "authentication-config": HONORED,
    "authentication-token-webhook-cache-ttl": _ignored("duration", _TOKEN_WEBHOOK),
    "authentication-token-webhook-config-file": _rejected(_USE_CREDENTIALS),
    "authentication-token-webhook-version": _ignored("string", _TOKEN_WEBHOOK),
    "client-ca-file": HONORED,
    "enable-bootstrap-token-auth": HONORED,
    "oidc-ca-file": HONORED,
    "oidc-client-id": HONORED,
    "oidc-groups-claim": HONORED,
    "oidc-groups-prefix": HONORED,
    "oidc-issuer-url": HONORED,
    "oidc-required-claim": HONORED,
    "oidc-signing-algs": HONORED,
    "oidc-username-claim": HONORED,
    "oidc-username-prefix": HONORED,
    "requestheader-allowed-names": HONORED,
    "requestheader-client-ca-file": HONORED,
    "requestheader-extra-headers-prefix": HONORED,
    "requestheader-group-headers": HONORED,
    "requestheader-uid-headers": HONORED,
    "requestheader-username-headers": HONORED,
    "service-account-extend-token-expiration": HONORED,
    "service-account-issuer": HONORED,
    "service-account-jwks-uri": _rejected("the keys are published only at /openid/v1/jwks"),
    "service-account-key-file": HONORED,
    "service-account-lookup": _ignored("bool", "the token of a deleted Secret or ServiceAccount is always rejected"),
    "service-account-max-token-expiration": HONORED,
    "token-auth-file": HONORED,
    # Authorization
    "authorization-config": HONORED,
    "authorization-mode": HONORED,
    "authorization-policy-file": _rejected(_USE_RBAC),
    "authorization-webhook-cache-authorized-ttl": HONORED,
    "authorization-webhook-cache-unauthorized-ttl": HONORED,
    "authorization-webhook-config-file": HONORED,
    "authorization-webhook-version": HONORED,
    # API enablement
    "runtime-config": HONORED,
    # Egress selector
    "egress-selector-config-file": _rejected("the server connects to webhooks and kubelets directly"),
    # Admission
    "admission-control": _rejected("use --enable-admission-plugins and --disable-admission-plugins"),
    "admission-control-config-file": _rejected("admission plugins have their default configuration"),
    "default-not-ready-toleration-seconds": HONORED,
    "default-unreachable-toleration-seconds": HONORED,
    "disable-admission-plugins": HONORED,
    "enable-admission-plugins": HONORED,
    # Metrics
    "allow-metric-labels": _ignored("string", _METRICS),
    "allow-metric-labels-manifest": _ignored("string", _METRICS),
    "disabled-metrics": _ignored("string", _METRICS),
    "show-hidden-metrics-for-version": _ignored("string", _METRICS),
    # Logs
    "log-flush-frequency": _ignored("duration", _LOGS),
    "log-json-info-buffer-size": _ignored("string", _LOGS),
    "log-json-split-stream": _ignored("bool", _LOGS),
    "log-text-info-buffer-size": _ignored("string", _LOGS),
    "log-text-split-stream": _ignored("bool", _LOGS),
    "logging-format": _ignored("string", _LOGS),
    "v": HONORED,
    "vmodule": _ignored("string", _LOGS),
    # Traces
    "tracing-config-file": _rejected("there is no tracing"),
    # Misc
    "aggregator-reject-forwarding-redirect": HONORED,
    "allow-privileged": HONORED,
    "coordinated-leadership-lease-duration": _ignored("duration", _LEADERS),
    "coordinated-leadership-renew-deadline": _ignored("duration", _LEADERS),
    "coordinated-leadership-retry-period": _ignored("duration", _LEADERS),
    "enable-aggregator-routing": _ignored("bool", "requests for a Service always go to its endpoints"),
    "enable-logs-handler": _rejected("the logs of the host are not served", "bool", (False,)),
    "endpoint-reconciler-type": HONORED,
    "event-ttl": HONORED,
    "kubelet-certificate-authority": HONORED,
    "kubelet-client-certificate": HONORED,
    "kubelet-client-key": HONORED,
    "kubelet-preferred-address-types": HONORED,
    "kubelet-timeout": _ignored("duration", _KUBELETS),
    "kubernetes-service-node-port": _rejected("the Service default/kubernetes has the type ClusterIP", "int", (0,)),
    "max-connection-bytes-per-sec": _ignored("int", _TUNING),
    "peer-advertise-ip": _ignored("string", _PEERS),
    "peer-advertise-port": _ignored("string", _PEERS),
    "peer-ca-file": _ignored("string", _PEERS),
    "proxy-client-cert-file": HONORED,
    "proxy-client-key-file": HONORED,
    "service-account-signing-endpoint": _rejected("tokens are signed only with --service-account-signing-key-file"),
    "service-account-signing-key-file": HONORED,
    "service-cluster-ip-range": HONORED,
    "service-node-port-range": HONORED,
    # Global
    "help": HONORED,
    "version": HONORED,
    # Deprecated
    "apiserver-count": _ignored("int", _TUNING),
    "default-watch-cache-size": _ignored("int", _CACHE),
    "kubelet-port": _ignored("int", _KUBELETS),
    "kubelet-read-only-port": _ignored("int", _KUBELETS),
}
"""Every flag, in the order and the sections of `kube-apiserver --help`."""
