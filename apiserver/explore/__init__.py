"""Finds bugs in an operator: runs one scenario repeatedly, each time with one fault at a different point.

results           the data types: points, faults, runs, alarms and the result
explorer          drives an exploration: reference runs, plan, fault runs and their confirmation
effects           what an update or patch changes, in words that are fit for an id
tracker           observes what the operator's requests do, and recognizes the one at a point
points            names the requests of the reference runs, so that other runs can recognize them
plan              the faults that can happen at each point and step, and the classes of equal ones
selection         chooses runs by kind, id, pattern and shard, and orders them
cluster_copy      the interface of a copy of the cluster, which reports the calls of the scenario
pool              the copies, for parallel runs
runs              one run and its verdict
injections        injects the fault of a run, and ends it
scenario          runs the user's function in a thread
steps             reads the YAML scenario of `apiserver explore`
supervisor        restarts the operator, and detects whether it is idle
operator_process  the operator as a subprocess that is never orphaned
environment       its private HOME, and its variables
faster_clock      speeds up its timers with libfaketime, and the cluster's in step
end_state         records the objects at the end of a run, and how often each was created and deleted
masks             excludes times, UIDs, addresses and user-defined fields from the comparison
names             names without their random parts
fields            flattens objects into fields that can be compared
copies            the fields that repeat a random value, such as a password
comparison        derives the expected state from the reference runs, and compares a run with it
progress          the progress bar
report            the alarms as text
rbac              the minimal RBAC roles that allow the requests of all runs
"""
