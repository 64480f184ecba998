# What an API server asks of its store, for testing a replacement of etcd (as the project k8s-1m does with mem_etcd):
# transactions that create, update and delete, paged lists, and watches with prev_kv and progress notifications.
protocol: etcd
duration_s: 10
val_size: 512
data: {keys: 2000, preloaded: 2000}
writers:
  - {rate: 1000, transactions: true, delete_after: 8}
readers:
  - {rate: 1, request: list, page_size: 500}
watchers:
  - {name: watch-caches, count: 3, conns: 3, prev_kv: true, progress_notify: true}
