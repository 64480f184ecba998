# 100 watches per second are opened and cancelled beside 20 steady ones. Each selects one ConfigMap, as a kubelet's does.
# Compare the latency of the events with that of a run without the readers.
protocol: kubernetes
duration_s: 8
data: {keys: 100, preloaded: 100}
writers:
  - {rate: 50}
readers:
  - {request: watch, rate: 100, conns: 64}
watchers:
  - {name: steady, count: 20}
