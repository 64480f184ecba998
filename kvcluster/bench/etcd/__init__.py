"""The driver of watch tests for etcd v3 servers (driver.py in the parent package has the interface).

driver      reads, compactions and leader changes; writing has the puts and the transactions
codec       keys, values, requests and events as bytes
watchers    the connections of a group of watchers; stream has one gRPC stream
churn       watches that readers open and cancel
stream      one gRPC watch stream: creates its watchers, passes on their events, and resumes them after a compaction
writing     sends the writes of a watch test to the first endpoint, as puts or as transactions
"""
