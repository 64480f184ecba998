# Each of 20 tenants has an operator that watches three kinds in its namespace. One controller watches all namespaces.
protocol: kubernetes
duration_s: 10
data: {keys: 120, preloaded: 120, namespaces: 20, kinds: [configmaps, secrets, leases]}
writers:
  - {rate: 100, delete_after: 2}
readers:
  - {rate: 3, request: list}
watchers:
  - {name: tenants, count: 60, watched: namespace, per_connection: 3}
  - {name: controller, count: 3, per_connection: 3, encoding: protobuf}
