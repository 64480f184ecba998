"""Finds the bugs of an operator: runs one scenario again and again, each time with one fault at another point.

results           the data types: points, faults, runs, alarms and the result
explorer          the course of an exploration: references, plan, runs and their confirmation
plan              finds the points, and the faults that can happen at each
pool              copies of the cluster, on which runs take place side by side
runs              one run and its verdict
injections        injects the fault of a run, and ends it
scenario          runs the user's function, and intercepts its calls
supervisor        restarts the operator, and tells whether it is idle
operator_process  the operator as a subprocess that cannot be left behind
end_state         records the objects at the end of a run, and how often each was created and deleted
masks             what is not compared: times, UIDs and addresses by rule, and the user's masks
names             names without their random parts
fields            flattens objects into fields that can be compared
copies            the fields that repeat a random value, such as a password
comparison        what the reference runs agree on, and how a run differs from it
progress          the progress bar
report            the alarms as text
rbac              the smallest roles that allow the requests of all runs
"""
