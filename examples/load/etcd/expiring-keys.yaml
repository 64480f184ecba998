# Keys expire with their leases, and the report has the time from each expiry to its event.
protocol: etcd
duration_s: 10
data: {keys: 4000}
writers:
  # Each key has its own lease, like the registration of a service that has died.
  - {rate: 100, keys: 2000, lease_ttl_s: 2}
  # Many keys share a lease, like the Events of Kubernetes. They expire at one revision.
  - {rate: 100, first_key: 2000, lease_ttl_s: 2, keys_per_lease: 50}
watchers:
  - {count: 10, prev_kv: true}
