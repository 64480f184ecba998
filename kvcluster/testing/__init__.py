"""The logic of the pytest fixture `etcd`, and what `kube` shares with it. kvcluster/pytest_plugin.py is the entry point.

pytest_run        follows the tests and fixtures of a run; it has all state of the plugin
pytest_internals  the only code that touches private attributes of pytest
fixture           the arguments of a test, and its cluster
reports           adds the state of its clusters to the report of a failed test
etcd_report       the report about an etcd
unittest_case     ClusterTestCase: the same checks for unittest
unused_faults     fails a test whose fault has had no effect, or in whose callback a check has failed
ignored_markers   explains a marker that belongs to the other fixture
"""
