"""The sections in the --help of `apiserver`, and of its commands with many flags.

Each table has the title of a section, and the names of its subcommands or flags. The help keeps this order. Of the
flags, --help shows only the "Common options", which must fit into 50 lines; --help-all shows all sections.
"""

COMMANDS = {
    "Run a cluster": "up status down run",
    "Observe a cluster": "why top watch history dashboard",
    "Test operators": "explore envtest",
    "Inject faults": "kill pause start",
    "Run a single component": "serve scheduler controllers nodes",
    "Credentials and images": "kubeconfig image",
    "Experimental": "try load kind",
}

SCHEDULER_COMMANDS = {"Experimental": "simulate"}

_API_SERVER = {
    "APIs and admission": """
        feature-gates runtime-config enable-admission-plugins disable-admission-plugins allow-privileged
        default-not-ready-toleration-seconds default-unreachable-toleration-seconds
    """,
    "TLS": "tls cert-dir tls-cert-file tls-private-key-file tls-min-version",
    "HTTP/2": "disable-http2-serving http2-max-streams-per-connection goaway-chance",
    "Authentication and authorization": """
        authorization-mode client-ca-file token-auth-file anonymous-auth enable-bootstrap-token-auth insecure
    """,
    "OpenID Connect": """
        oidc-issuer-url oidc-client-id oidc-ca-file oidc-username-claim oidc-username-prefix oidc-groups-claim
        oidc-groups-prefix oidc-required-claim oidc-signing-algs authentication-config
    """,
    "Authorization webhooks": """
        authorization-config authorization-webhook-config-file authorization-webhook-version
        authorization-webhook-cache-authorized-ttl authorization-webhook-cache-unauthorized-ttl
    """,
    "Service account tokens": """
        service-account-issuer service-account-signing-key-file service-account-key-file
        service-account-max-token-expiration service-account-extend-token-expiration api-audiences
    """,
    "Services": "service-cluster-ip-range service-node-port-range advertise-address endpoint-reconciler-type",
    "Limits and retention": """
        max-requests-inflight max-mutating-requests-inflight event-ttl max-events etcd-compaction-interval
        max-logged-requests max-log-lines
    """,
    "Audit log": "audit-log-path audit-policy-file audit-log-maxsize audit-log-maxbackup audit-log-maxage",
    "Connections to kubelets": """
        kubelet-preferred-address-types kubelet-certificate-authority kubelet-client-certificate kubelet-client-key
    """,
    "Front proxies and aggregated APIs": """
        requestheader-client-ca-file requestheader-allowed-names requestheader-username-headers
        requestheader-group-headers requestheader-extra-headers-prefix requestheader-uid-headers
        proxy-client-cert-file proxy-client-key-file aggregator-reject-forwarding-redirect
    """,
}
"""The flags of ApiServerConfig, which `up` and `serve` share."""

_DELAYS = "reaction-time delays observer-user-agent observer-user observer-timeout"

UP = {
    "Common options": "nodes apply detach kubernetes-version runtime data-dir kubeconfig port log-level help",
    "Nodes, scheduler and controllers": """
        devices runtime-socket extra-mount allow-host-namespaces scheduler-plugin scheduler-config controllers cloud
    """,
    "Data and processes": "from-snapshot members processes state-dir",
    "Tests and scripts": f"test-api time {_DELAYS} seed json ready-file exit-with-stdin",
    "Addresses": "host store-port",
    **_API_SERVER,
}

RUN = {
    **UP,
    "Common options": "nodes apply kubernetes-version runtime assume-success log-level help",
    "Data and processes": "data-dir from-snapshot members processes",
    "Tests and scripts": f"test-api time {_DELAYS} seed",
    "Addresses": "kubeconfig host port store-port",
}

SERVE = {
    "Common options": "etcd-servers port secure-port admin-kubeconfig kubernetes-version log-level v version help help-all",
    "Connection to the store": "etcd-cafile etcd-certfile etcd-keyfile etcd-prefix",
    "Addresses": "host bind-address",
    "Other components": "controllers nodes node-metrics default-service-accounts aggregated-roles control-socket",
    "Tests": f"test-api time {_DELAYS} envtest",
    **_API_SERVER,
}

NODES = {
    "Common options": "kubeconfig count first runtime rules devices log-level help",
    "Simulated nodes": "delays assume-success",
    "Real nodes": "runtime-socket extra-mount allow-host-namespaces insecure host",
    "The cluster": "feature-gates control-socket",
}

EXPLORE = {
    "Common options": "setup sample env properties faults only budget jobs output help",
    "The operator": "deployment patience clock-rate",
    "Properties": "all-fields",
    "Faults": "steps skip list all-writes shard",
    "Results": "accepted mask disable-tolerance strict artifacts rbac",
    "The cluster": "nodes controllers kubernetes-version",
}

LOAD = {
    "Common options": "sample setup objects rate duration change fail-if json sweep help",
    "Changes and incidents": "churn incident",
    "The client": "deployment env metrics-url reaction timeout log",
    "Results": "csv html png",
    "The highest rate": "slo max",
    "The cluster": "nodes controllers kubernetes-version",
}
