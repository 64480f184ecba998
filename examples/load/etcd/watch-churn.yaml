# 500 watches per second are opened and cancelled beside 100 steady ones (etcd#20655, etcd#8387).
# Compare the latency of the events with that of a run without the readers.
protocol: etcd
duration_s: 8
data: {keys: 100, preloaded: 100}
writers:
  - {rate: 100}
readers:
  - {request: watch, rate: 500}
watchers:
  - {name: steady, count: 100, per_stream: 10}
