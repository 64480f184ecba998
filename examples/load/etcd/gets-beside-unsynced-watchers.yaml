# 2,000 watchers start in the past at once. Compare the latency of serializable gets before they connect and after (etcd#5303).
protocol: etcd
duration_s: 8
val_size: 64
data: {keys: 10, preloaded: 10, history: 190}
readers:
  - {rate: 500, request: get, consistent: false}
watchers:
  - {name: unsynced, count: 2000, per_stream: 200, connected: false, since: history}
incidents:
  - {at: 4, action: catch-up}
