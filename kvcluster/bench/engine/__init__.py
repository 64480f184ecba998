"""Runs the model of a watch test (model.py) through a driver (driver.py). It knows no protocol.

preparation   the coordinator's part: the id of the run, and the driver's set-up and cleanup
roles         divides the model between the worker processes
workload      one worker: preload, warm-up, measurement; peers has its messages to the others
clients       writers and readers; phases has their closed and open loops
incidents     runs the incidents, and times a failover; catch_up measures the recovery of the watchers
group         the watchers of one worker
deliveries    records what they receive, as the tuples of events.py
history       what they must receive; checker compares the two
key_index     finds the changed keys of a watcher
expiries      the leases of keys that expire, and the wait for their events
lists         records the lists of watchers and readers, and compares them with the history
results       merges the reports of the workers

Further modules:

catch_up  measures how long watchers need for their backlog after an incident
checker   compares what each watcher has received with the history
outages   finds a part of the writes that keeps failing while the others succeed, such as those of one namespace
peers     the messages between the workers of a watch test
phases    sends the requests of every workload, one phase at a time, and waits for their responses

All watch tests have one model and this one engine. Only the driver differs between the protocols (decision 0053).

Upstream: etcd's tools/benchmark/cmd/watch.go.
"""
