# One cell of etcd's rw-heatmaps: ranges of 100 keys and puts, each in a closed loop, with separate latencies.
# For other cells, change the two numbers of clients and val_size.
protocol: etcd
duration_s: 8
val_size: 256
data: {keys: 100, preloaded: 100}
writers:
  - {clients: 8}
readers:
  - {clients: 8, request: list}
