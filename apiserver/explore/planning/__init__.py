"""Decides which faults to inject: it names the operator's requests, and selects among their faults.

A *point* is a request at which a fault can be injected, such as "the first create of the Secret blog".

effects           what an update or patch changes, in words that are fit for an id
tracker           observes what the operator's requests do, and recognizes the one at a point
points            names the requests of the reference runs, so that other runs can recognize them
plan              the faults that can happen at each point and step, and the classes of equal ones
budget            how a budget is spent
selection         chooses runs by kind, id, pattern and shard, and orders them
"""
