"""The sections in the --help of `kvcluster`, and of its commands with many flags.

Each table has the title of a section, and the names of its subcommands or flags. --help keeps this order, so the common
ones come first.
"""

COMMANDS = {
    "Run a cluster": "up status env logs down run",
    "Single members, backups and load tests": "serve snapshot bench",
    "Stop and start members": "kill stop start restart pause resume",
    "Change the members and the leader": "add promote remove move-leader",
    "Inject network faults": "partition delay drop heal",
}

SERVE = {
    "Common options": "name data-dir listen-client-urls advertise-client-urls config-file log-level",
    "Cluster": """
        listen-peer-urls initial-advertise-peer-urls initial-cluster initial-cluster-token initial-cluster-state
        force-new-cluster strict-reconfig-check max-learners heartbeat-interval election-timeout
    """,
    "Storage": """
        auto-compaction-mode auto-compaction-retention quota-backend-bytes snapshot-count snapshot-catchup-entries
        unsafe-no-fsync
    """,
    "TLS for clients": "cert-file key-file trusted-ca-file client-cert-auth client-crl-file auto-tls",
    "Security between members": """
        peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth peer-crl-file peer-auto-tls
        peer-client-cert-file peer-client-key-file peer-secret-file
    """,
    "TLS versions and ciphers": "tls-min-version tls-max-version cipher-suites",
    "Authentication": "auth-token auth-token-ttl bcrypt-cost",
    "Requests and connections": """
        max-request-bytes max-txn-ops max-concurrent-streams watch-progress-notify-interval grpc-keepalive-min-time
        grpc-keepalive-interval grpc-keepalive-timeout socket-reuse-port socket-reuse-address transport
    """,
    "HTTP": "enable-grpc-gateway listen-client-http-urls cors host-whitelist",
    "Logs and metrics": "log-format log-outputs warning-apply-duration listen-metrics-urls",
}

BENCH = {
    "Common options": "endpoints kubeconfig file clients conns rate duration total put-total warm-up help",
    "Sweep": "slo vary start max precision max-steps",
    "Workload": """
        mode txn-ops read-ratio consistency range-keys range-limit count-only keys-only leases
        watchers streams watch-per-stream watched watched-keys prev-kv progress-notify lease-ttl keys-per-lease
    """,
    "Objects and informers": "resource manifest namespace namespaces objects preload informers selector sync encoding",
    "Scenarios": "scenario affected-streams outage read-rate",
    "Test data": "prefix key-size val-size key-space-size sequential-keys seed delete yes",
    "Results": "json csv html png runs fail-if server-pid no-server-metrics no-progress",
    "Load generator": "workers dask max-conns watches-per-conn http1 target-leader timeout",
    "TLS and authentication": "cacert cert key insecure-skip-tls-verify user password ca-file token-file",
}
"""All workloads of `bench` and of `bench sweep` share this table. Each has only some of the flags."""
