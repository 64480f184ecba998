# 1,000 watchers each select their own pod by a label, as the drivers of Spark jobs do (kubernetes#126283, kube-burner#647).
# kube-apiserver has no index for labels. Compare its CPU use and the latency of the writes with field-selectors.yaml.
protocol: kubernetes
duration_s: 10
data: {keys: 1000, preloaded: 1000, shards: 1000, manifest: manifests/pod.yaml}
writers:
  - {rate: 50}
watchers:
  - {name: drivers, count: 1000, watched: label, encoding: protobuf}
