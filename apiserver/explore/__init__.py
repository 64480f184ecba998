"""Finds bugs in an operator: runs one scenario repeatedly, each time with one fault at a different point.

results           the data types: points, faults, runs, alarms and the result
explorer          drives an exploration: the references, the plan, the runs with a fault, and the conclusion
schedule          decides which run starts next: a new fault, a confirmation or a control
confirmation      decides whether a fault is to blame for a failure
effects           what an update or patch changes, in words that are fit for an id
tracker           observes what the operator's requests do, and recognizes the one at a point
points            names the requests of the reference runs, so that other runs can recognize them
plan              the faults that can happen at each point and step, and the classes of equal ones
selection         chooses runs by kind, id, pattern and shard, and orders them
cluster_copy      the interface of a copy of the cluster, which reports the calls of the scenario
pool              the copies, for parallel runs
states            a run as a table of states and events
durations         every duration on which a verdict depends, with its reason
runs              what all runs share, and the references
baseline          what the references have shown: the state at each checkpoint, and the operator's habits
checked_runs      the runs that are compared with it: those with a fault, and the controls
injections        injects the fault of a run, and ends it
scenario          runs the user's function in a thread, and pauses it before each step
steps             reads the YAML scenario of `apiserver explore`
supervisor        restarts the operator; it has the clock of a run, and the definition of idle
operator_process  the operator as a subprocess that is never orphaned
environment       its private HOME, and its variables
faster_clock      speeds up its timers with libfaketime, and the cluster's in step
variation         gives each run other resourceVersions, UIDs, generated names and addresses
end_state         records the objects of a run, and their creates and deletes
pod_inputs        the versions of ConfigMaps and Secrets that containers have started with
differences       what a comparison returns: differences, and what was not compared
masks             the fields that built-in rules or the user exclude from the comparison
times             reads times, and decides whether one moves with the start of its run
names             names without their random parts
tokens            the words of a value, and the objects that they stand for
fields            turns objects into trees that can be compared
values            what the references have in common in one string or number
expectations      what they have in common in maps and lists
copies            the fields that repeat a random value, such as a password
lifetimes         tells an object that was made again from a surplus one that is gone
comparison        derives the expected state from the reference runs, and compares a run with it
conclusion        decides the outcome: alarms, warnings, or an error if nothing was tested
accepted          the file of accepted alarms
list_files        reads that file and the steps
causes            groups the failed runs by their probable cause
progress          the progress bar, or a line for each result
report            the result as text, with the help of `layout`
evidence          the requests and the log of one run
matrix            the table of what was tried
json_report       the result as JSON
artifacts         keeps the logs, requests and states of all runs
rbac              the minimal RBAC roles that allow the requests of all runs
"""
