"""What `kvcluster status` and `kvcluster logs` show about a running cluster.

members     the status of each member
endpoints   the same for a store of which only the client endpoints are known
monitoring  reads a member's /metrics and /health
logs        reads and merges the logs of the members
timeline    the elections, lost peers, membership changes and alarms in those logs
"""
