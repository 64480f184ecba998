"""Explains why a wait or a test has failed. Nothing here runs, or is even imported, while a test passes.

lost_writes  finds the writes in a request log that were lost and never repaired
evidence     what only a fake cluster knows: its requests, and the errors of the user's controllers
words        says where the word of a wait occurs, if it is neither a condition nor a phase
neighbors    what any cluster knows beside the awaited object: near names, labels, and related problems
waits        the message of a wait that has timed out
container_logs  the last errors and lines of real processes
log_lines    finds the lines of a process's output that a report shows
redaction    hides the values of Secrets in a report
report       the parts of the report after a failed test

These modules add facts to the diagnosis (apiserver/diagnosis), which alone decides why an object is not ready. They get
those facts as arguments, and do not import the backend.
"""
