# Many watchers with prev_kv share one stream. The stream falls behind, and the store is compacted (etcd#17529).
# A correct server delivers each event, or cancels the watcher. The compaction discards the history of ALL keys.
protocol: etcd
duration_s: 10
val_size: 64
data: {keys: 500}
writers:
  - {rate: 200, transactions: true, delete_after: 2}
watchers:
  - {name: multiplexed, count: 200, per_stream: 200, prev_kv: true}
incidents:
  - {at: 2, action: slow, read_rate: 0}
  - {at: 5, action: compaction}
  - {at: 6, action: catch-up}
