"""`apiserver explore`: finds bugs in an operator, using a YAML scenario. The engine is apiserver.explore.

command   runs the exploration, and chooses the exit code
formats   the result as text, JSON or JUnit XML
"""
