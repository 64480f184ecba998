# The control for label-selectors.yaml: 1,000 watchers each select their own pod by spec.nodeName, as kubelets do.
protocol: kubernetes
duration_s: 10
data: {keys: 1000, preloaded: 1000, shards: 1000, manifest: manifests/pod.yaml}
writers:
  - {rate: 50}
watchers:
  - {name: kubelets, count: 1000, watched: field, encoding: protobuf}
