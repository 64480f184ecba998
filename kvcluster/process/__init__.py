"""A process and its machine. Each module can be used on its own.

child           child processes that end with their parent
fast_exit       a fast exit for processes with much memory
tasks           background tasks that end together
loop_thread     an event loop in a thread, with blocking front ends
thread_pool     threads that exit when they have no work
listening       sockets that listen, and the limit of open files
local_socket    unix sockets, or their substitute on systems without them
paced_tls       backpressure for TLS connections
private_dir  files and directories that only this user may read, and the list of those that pods must not see
file_locks      locks that end with their process
user_files      reading files that users name
gc_tuning       settings of Python's garbage collector
free_memory     returning free memory to the system
"""
