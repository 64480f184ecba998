# An informer handles half as many events as are written, so its cache becomes ever more stale (kubernetes#130767,
# kubernetes#132240). Does the server notice? To measure a real informer instead, use `apiserver load`.
protocol: kubernetes
duration_s: 10
data: {keys: 200, preloaded: 200}
writers:
  - {rate: 100}
watchers:
  - {name: healthy, count: 1}
  - {name: behind, count: 1, read_rate: 50}
