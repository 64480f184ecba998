"""The load tester's gRPC channels to an etcd.

connections   opens channels, with TLS and authentication
tokens        authenticates calls, and renews a rejected token
read_back     the reads that check a connection, and the read-back of an acknowledged write
dialing       opens connections during a run, and checks each with a read
reconnecting  the channel of writers, readers and watchers, which follows outage_rule.py
"""
