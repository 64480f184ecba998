# 300 kubelets first resume their watches at once. Later they all list again, as after a restart of the API server that
# leaves their resourceVersions too old (kubernetes#65954). Compare the two peaks of the server's CPU use and of the latency.
protocol: kubernetes
duration_s: 12
data: {keys: 1500, preloaded: 1500, shards: 300, manifest: manifests/pod.yaml}
writers:
  - {rate: 50}
watchers:
  - {name: controller, count: 1, encoding: protobuf}
  - {name: kubelets, count: 300, watched: field, encoding: protobuf}
incidents:
  - {at: 3, action: drop, watchers: kubelets}
  - {at: 8, action: relist, watchers: kubelets}
