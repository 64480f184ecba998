# Ten processes each have 100 watches on one HTTP/2 connection, as with client-go. That needs a server with TLS.
# Run it again with --http1, where each watch has its own connection.
protocol: kubernetes
duration_s: 10
data: {keys: 20, preloaded: 20}
writers:
  - {rate: 10}
watchers:
  - {name: informers, count: 1000, per_connection: 100}
