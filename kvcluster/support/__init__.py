"""Utilities that the store and the control plane share. This package imports nothing else of the project.

process/        child processes, daemons and workers (decision 0055); the memory of this process
concurrency/    the owners of tasks, event loops in threads, and the start and stop of clusters
sockets/        outgoing connections and listeners
files/          private files, directories and file locks
timing/         injectable clocks, backoff and latency histograms
configuration/  command-line flags, and checks of arguments
security/       certificates, TLS and mTLS
encoding/       varints, chunks and in-memory compression
http_errors     words the errors of an aiohttp client
http_writes     keeps aiohttp from sending a write twice
steps           long work as a generator that can be paused
caches          the eviction rule of bounded caches
kubeconfig      loads a kubeconfig file
predicates      rejects results of predicates that are always true
terminal        sanitizes terminal and log output
wording         plurals, and lists that end in "and 3 more"
prefixes        the common prefix of texts
shell           formats commands that users paste into a shell
lazy            lazy exports of packages
errors          the base errors
"""
