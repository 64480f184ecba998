"""Compares the state of a run with those of the references. `comparison` is the entry point.

comparison        derives the expected state from the reference runs, and compares a run with it
end_state         records the objects of a run, and their creates and deletes
pod_inputs        the versions of ConfigMaps and Secrets that containers have started with
masks             the fields that built-in rules or the user exclude from the comparison
times             reads times, and decides whether one moves with the start of its run
names             names without their random parts
tokens            the words of a value, and the objects that they stand for
fields            turns objects into trees that can be compared
values            what the references have in common in one string or number
expectations      what they have in common in maps and lists
copies            the fields that repeat a random value, such as a password
lifetimes         tells an object that was made again from a surplus one that is gone
assessment        sorts the differences of a run with a fault into violations and warnings
"""
