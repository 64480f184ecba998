# One watcher starts 40,000 revisions in the past. Compare the latency of the writes before it connects and after (etcd#22264).
protocol: etcd
duration_s: 12
val_size: 64
data: {keys: 1000, preloaded: 1000, history: 39000}
writers:
  - {rate: 200}
watchers:
  - {name: healthy, count: 1}
  - {name: behind, count: 1, connected: false, since: history}
incidents:
  - {at: 4, action: catch-up, watchers: behind}
