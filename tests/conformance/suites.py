"""The conformance suites of etcd clients: how each is installed and run, and which of its tests may fail.

The suites belong to the clients, and this repository contains no copy of them: `fetch.py` downloads them. Each has its
own environment, because the clients need different versions of the same packages. For clients whose packages contain no
tests, `smoke/` has some.
"""

from __future__ import annotations

from typing import NamedTuple


class Suite(NamedTuple):
    """The suite of one client."""

    name: str
    requirement: str
    """The client and its version."""
    tests: tuple[str, ...]
    """Arguments for pytest, or the file that Node.js runs."""
    source: str = "sdist"
    """Where the tests are: "sdist" (in the source distribution), "wheel" (in the installed package), or in smoke/: "smoke" for
    Python and "npm" for JavaScript."""
    needs: tuple[str, ...] = ()
    """More packages for its environment."""
    members: int = 1
    """How many servers it needs."""
    environment: tuple[tuple[str, str], ...] = ()
    """Variables. `{url}` becomes the URL of the first server, `{urls}` the URLs of all, separated by commas."""
    reasons: tuple[tuple[str, str], ...] = ()
    """Tests that may fail on our server although they pass on etcd, each with the reason."""
    etcd_fails: tuple[tuple[str, str], ...] = ()
    """Tests that fail on etcd, too, each with the reason."""
    plugin: str = ""
    """A module in smoke/ with fixtures that are missing in the source distribution."""
    etcdctl_path: str = ""
    """Where the suite expects etcdctl, if it does not search PATH."""

    @property
    def key(self) -> str:
        """The name of its directory."""
        return "".join(letter if letter.isalnum() else "-" for letter in self.name).strip("-")

    @property
    def version(self) -> str:
        return self.requirement.split("==")[1]


_OLD_TESTING = ("pytest<8", "hypothesis<6", "mock", "tenacity", "six", "setuptools<81", "protobuf<3.21")
"""Old versions, because the suite of etcd3 uses function-scoped fixtures with `@given`, and messages generated for protobuf 3."""
_FORK_ENVIRONMENT = (("ETCDCTL_ENDPOINTS", "{urls}"), ("TEST_ETCD_VERSION", "v3.5.1"))
"""For the forks of etcd3. They pass PYTHON_ETCD_HTTP_URL to etcdctl as a flag, which is an error beside ETCDCTL_ENDPOINTS."""

SUITES: tuple[Suite, ...] = (
    Suite(
        "etcd3",
        "etcd3==0.12.0",
        ("tests",),
        needs=_OLD_TESTING,
        members=3,
        environment=(("PYTHON_ETCD_HTTP_URL", "{url}"), ("TEST_ETCD_VERSION", "v3.5.1")),
    ),
    Suite(
        "cslab-etcd3",
        "cslab-etcd3==0.12.1",
        ("tests",),
        needs=("pytest<8", "hypothesis<6", "mock", "tenacity", "six", "setuptools<81"),
        members=3,
        environment=_FORK_ENVIRONMENT,
    ),
    Suite(
        "etcd-sdk-python",
        "etcd-sdk-python==0.0.7",
        ("tests",),
        needs=("pytest<9", "hypothesis<6.130", "mock", "tenacity", "protobuf<6"),
        members=3,
        environment=_FORK_ENVIRONMENT,
        etcdctl_path="/tmp/etcd-download-test/etcdctl",
    ),
    Suite(
        "aetcd",
        "aetcd==1.0.0",
        ("tests", "-o", "addopts=", "--with-cluster"),
        needs=("pytest<10", "pytest-asyncio<2", "pytest-mock<4"),
        members=3,
        environment=(("TEST_ETCD_HTTP_URL", "{url}"),),
    ),
    Suite(
        "etcd3gw",
        "etcd3gw==2.7.0",
        ("--pyargs", "etcd3gw.tests"),
        source="wheel",
        needs=("pytest<10", "oslotest"),
        environment=(("TOOZ_TEST_HTTP_URL", "{url}"), ("TOOZ_TEST_ETCD_PORT", "2379")),
    ),
    Suite(
        "etcetra",
        "etcetra==0.1.19",
        ("tests",),
        needs=("pytest<8", "pytest-asyncio==0.16.0", "setuptools<81"),
        plugin="etcetra_fixture",
    ),
    Suite(
        "tooz (etcd3gw driver)",
        "tooz==9.2.0",
        ("tooz/tests/test_coordination.py", "tooz/tests/drivers/test_etcd3gw.py", "tooz/tests/test_partitioner.py"),
        needs=(
            "pytest<10",
            "etcd3gw",
            "ddt",
            "testtools",
            "fixtures",
            "testscenarios",
            "sysv-ipc",
            "pymemcache",
            "redis",
        ),
        environment=(("TOOZ_TEST_URL", "etcd3+{url}?api_version=v3"),),
    ),
    Suite(
        "httpetcd",
        "httpetcd==0.3.3",
        ("httpetcd/tests/functional",),
        needs=("pytest<10",),
        environment=(("ETCD_ENDPOINT", "{url}"),),
    ),
    Suite(
        "etcd3aio (smoke)",
        "etcd3aio==0.3.0",
        ("test_etcd3aio.py", "-o", "asyncio_mode=auto"),
        source="smoke",
        needs=("pytest<10", "pytest-asyncio<2"),
        members=3,
    ),
    Suite(
        "etcd-client-py (Rust, smoke)",
        "etcd-client-py==0.5.1",
        ("test_etcd_client_py.py", "-o", "asyncio_mode=auto"),
        source="smoke",
        needs=("pytest<10", "pytest-asyncio<2"),
        members=3,
    ),
    Suite("etcd3 (node, smoke)", "etcd3==1.1.2", ("etcd3.test.js",), source="npm", members=3),
)
