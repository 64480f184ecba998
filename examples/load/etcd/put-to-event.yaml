# The latency from a put to its event, beside the latency of the put itself (etcd#22225).
protocol: etcd
duration_s: 10
data: {keys: 1}
writers:
  - {rate: 200}
watchers:
  - {count: 10}
