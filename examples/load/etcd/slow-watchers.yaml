# Watchers stop reading for four seconds. Compare the server's memory (etcd#16839), and the latency of the writes
# (etcd#18109), before the incident and after it. The whole run writes only 5 MB.
protocol: etcd
duration_s: 12
val_size: 1024
data: {keys: 1000}
writers:
  - {rate: 400}
watchers:
  - {name: healthy, count: 2}
  - {name: slow, count: 50, per_stream: 5, conns: 2}
incidents:
  - {at: 4, action: slow, watchers: slow, read_rate: 0}
  - {at: 8, action: catch-up, watchers: slow}
