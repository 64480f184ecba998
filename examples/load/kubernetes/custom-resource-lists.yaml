# Agents list 1,000 custom resources from the watch cache, beside a writer and a watcher (kperf#147).
# First: kubectl apply -f manifests/identity-crd.yaml
protocol: kubernetes
duration_s: 8
data:
  keys: 1000
  preloaded: 1000
  manifest:
    apiVersion: load.example.com/v1
    kind: Identity
    spec:
      labels: {app: web, team: shop, tier: frontend, zone: a}
writers:
  - {rate: 20}
readers:
  - {rate: 2, request: list, consistent: false, conns: 4}
watchers:
  - {count: 1}
