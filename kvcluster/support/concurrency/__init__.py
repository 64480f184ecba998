"""Tasks, threads and event loops: who owns them, how they stop, and how a call gets from one to another.

tasks            the owners of tasks, which get their errors
lifecycle        the start and the stop of a cluster or a server, which no cancellation ends halfway
turn_budget      limits the work that all clients of a server cause in one turn of the event loop
event_loop       chooses the event loop of the processes that we own
first_use        a property that threads create only once
loop_thread      an event loop in a thread
unstarted_calls  the calls that a test has forgotten to enter or to await
thread_pool      thread pools without idle threads
thread_results   awaits a thread's result, after what that thread has sent to the loop
computations     tells an event loop that a thread computes for it
user_code        finds the user's callbacks in the stacks of tasks and threads
callback_bugs    makes an error such as KeyError in the user's controller or event handler fail the test
failed_checks    makes a failed `assert` in a callback fail the user's test
"""
