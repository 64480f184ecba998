"""HTTP on a member's client port: the JSON gateway, health checks and /metrics.

http_server                     routes the requests
http_rules                      the rejections and redirects of Go's HTTP server
origin_check                    protection against CSRF and DNS rebinding
metering                        counts unfinished requests toward the member's limits
exchange, http2_exchange        a request of either version of HTTP; those of HTTP/2
gateway                         serves etcd's RPCs as POST requests
gateway_headers, gateway_body   the headers and the framing of these requests
gateway_json, gateway_pieces    their JSON; the conversion of a large response in pieces
health                          /health, /livez and /readyz
plain_http, probe_connection    health checks and metrics without aiohttp, which is slow to load
gateway_codec                   converts between JSON and protobuf with tables that are built once for each message type
"""
