"""Operating system helpers: processes, threads, sockets, files and memory. Each module can be used on its own.

child           a process that exits with this one
daemon          a process that outlives this one, and that a later command finds by its lock
spares          children that a command forks in advance, so that they share its imports
process_title   the command line that `ps` shows for such a child
pool            worker processes
interpreter     the command line of every Python process
guard           the child's side of `child`, and an init process for executables that cannot exit with their parent
inspection      the identity, state, CPU time, memory and sockets of processes
fast_exit       a fast exit for processes with a large heap
tasks           the owners of tasks, which get their errors
lifecycle       the start and the stop of a cluster or a server, which no cancellation ends halfway
user_code       finds the user's callbacks in the stacks of tasks and threads
loop_thread     an event loop in a thread
callers         how a call reaches the event loop of a cluster: directly, from another loop, or blocking
unstarted_calls the calls that a test has forgotten to enter or to await
thread_pool     thread pools without idle threads
dialing         outgoing TCP connections, and TCP keepalive
host_sockets    how systems differ in their ports and socket paths
proxies         `no_proxy` for the clients of a local cluster
listening       listening sockets, and the open file limit
forks           takes the sockets of servers away from forked children
local_socket    Unix sockets, or their substitute on systems without them
paced_tls       backpressure for TLS connections
user_dirs       the directories for state, caches and data, with or without a home directory
own_dir         the owner check of directories, and opening their files without following symlinks
private_dir     files and directories that only this user may read, and the paths that pods must not see
file_locks      locks that are released when their process exits
reserved_files  marks the files that a running cluster hands out
user_files      reading user-supplied paths without blocking
fake_files      detects pyfakefs
gc_tuning       tuning of Python's garbage collector
free_memory     returning free memory to the operating system
"""
