# Five informers read 2,000 pods with a watch-list. Compare the time to sync with that of sync-by-list.yaml
# (perf-tests#2255, perf-tests#4162).
protocol: kubernetes
duration_s: 5
val_size: 2000
data: {keys: 2000, preloaded: 2000, manifest: manifests/pod.yaml}
writers:
  - {rate: 10}
watchers:
  - {name: informers, count: 5, sync: watch-list, encoding: protobuf, connected: false}
incidents:
  - {at: 2, action: catch-up}
