"""The sections in the --help of `kvcluster`, and of its commands with many flags.

Each table has the title of a section, and the names of its subcommands or flags. The help keeps this order. Of the
flags, --help shows only the "Common options", which must fit into 50 lines; --help-all shows all sections.
"""

COMMANDS = {
    "Run a cluster": "up status env logs down run",
    "Single members, backups and load tests": "serve snapshot bench",
    "Stop and start members": "kill stop start restart pause resume",
    "Change the members and the leader": "add promote remove move-leader",
    "Inject network faults": "partition delay drop heal",
}

UP = {
    "Common options": "members base-port host data-dir in-memory faults from-snapshot bump-revision state-dir json timeout help",
    "Access": "insecure user password",
}

SERVE = {
    # envtest passes --unsafe-no-fsync only if it finds that flag in `etcd --help`.
    "Common options": """
        name data-dir in-memory listen-client-urls advertise-client-urls listen-peer-urls initial-advertise-peer-urls
        initial-cluster initial-cluster-state unsafe-no-fsync config-file log-level
    """,
    "Cluster": """
        initial-cluster-token force-new-cluster strict-reconfig-check max-learners heartbeat-interval election-timeout
    """,
    "Storage": """
        auto-compaction-mode auto-compaction-retention quota-backend-bytes snapshot-count snapshot-catchup-entries
    """,
    "TLS for clients": "cert-file key-file trusted-ca-file client-cert-auth client-crl-file auto-tls",
    "Security between members": """
        peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth peer-crl-file peer-auto-tls
        peer-client-cert-file peer-client-key-file peer-secret-file
    """,
    "TLS versions and ciphers": "tls-min-version tls-max-version cipher-suites",
    "Authentication": "auth-token auth-token-ttl bcrypt-cost only-owner",
    "Requests and connections": """
        max-request-bytes max-txn-ops max-concurrent-streams watch-progress-notify-interval grpc-keepalive-min-time
        grpc-keepalive-interval grpc-keepalive-timeout socket-reuse-port socket-reuse-address transport
    """,
    "HTTP": "enable-grpc-gateway listen-client-http-urls cors host-whitelist",
    "Logs and metrics": "log-format log-outputs warning-apply-duration listen-metrics-urls",
}

BENCH = {
    "Common options": "endpoints kubeconfig clients conns rate duration total put-total slo vary json html help",
    "Common options of the workload": """
        mode txn-ops read-ratio consistency range-keys leases watchers streams watch-per-stream
        resource objects informers val-size
    """,
    "Sweep": "start max precision max-steps",
    "Workload": """
        file warm-up range-limit count-only keys-only watched watched-keys prev-kv progress-notify lease-ttl keys-per-lease
    """,
    "Objects and informers": "manifest namespace namespaces preload selector sync encoding",
    "Scenarios": "scenario affected-streams outage read-rate",
    "Test data": "prefix key-size key-space-size sequential-keys seed delete yes",
    "Results": "csv png runs fail-if server-pid no-server-metrics no-progress",
    "Load generator": "workers dask max-conns watches-per-conn http1 target-leader timeout",
    "Connection, TLS and authentication": "state-dir cacert cert key insecure-skip-tls-verify user password ca-file token-file",
}
"""All workloads of `bench` and of `bench sweep` share this table. Each has only some of the flags."""
