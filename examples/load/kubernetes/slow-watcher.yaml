# Three watchers stop reading. What does that cost a healthy watcher (kubernetes#141475, kubernetes#141450), and how many
# watches does the server terminate (perf-tests#2054)? The objects are large, so that the sockets' buffers fill soon.
protocol: kubernetes
duration_s: 12
val_size: 20000
data: {keys: 50, preloaded: 50}
writers:
  - {rate: 100}
watchers:
  - {name: healthy, count: 1, encoding: protobuf}
  - {name: stalled, count: 3, encoding: protobuf}
incidents:
  - {at: 3, action: slow, watchers: stalled, read_rate: 0}
  - {at: 9, action: catch-up, watchers: stalled}
