"""Fuzzes the API server: `python -m tests.fuzz.run --seconds 600`. Fails on any 5xx response.

schemathesis generates the requests from the server's own OpenAPI documents, one for each API version, and divides the
time among them. For a failure it prints the request as a curl command.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from pathlib import Path

from apiserver.testing.local_backend import LocalBackend

HERE = Path(__file__).parent
EXAMPLES = 20


async def fuzz(cluster: LocalBackend, document: str, seconds: float, seed: int) -> tuple[int, str]:
    """Runs schemathesis with one document. Returns its exit code and its output."""
    process = await asyncio.create_subprocess_exec(
        *(str(Path(sys.executable).with_name("schemathesis")), "run", f"{cluster.url}/openapi/v3/{document}"),
        *("--url", cluster.url, "--checks", "not_a_server_error", "--phases", "fuzzing", "--max-time", str(int(seconds))),
        *("--max-examples", str(EXAMPLES), "--seed", str(seed), "--request-timeout", "20", "--suppress-health-check", "all"),
        *("--warnings", "off", "--continue-on-failure", "--generation-database", "none"),
        env={**os.environ, "SCHEMATHESIS_HOOKS": "tests.fuzz.hooks", "PYTHONPATH": str(HERE.parents[1]), "NO_COLOR": "1"},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )  # fmt: skip
    try:
        out, _ = await process.communicate()
    except BaseException:
        process.kill()
        await process.wait()
        raise
    assert process.returncode is not None
    return process.returncode, out.decode()


async def run(seconds: float, seed: int, only: str = "") -> int:
    """Returns the number of documents with failures. only: uses the documents whose names contain this text."""
    failed = 0
    async with LocalBackend(nodes=1) as cluster:
        index = await cluster.client().raw("/openapi/v3")
        documents = sorted(document for document in index["paths"] if only in document)
        for number, document in enumerate(documents):
            code, output = await fuzz(cluster, document, seconds / len(documents), seed + number)
            last_line = output.strip().splitlines()[-1] if output.strip() else ""
            print(f"{document:45} {last_line}", flush=True)
            if code:
                failed += 1
                print(output)
    return failed


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=600)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", default="", help="part of a document's name, such as apis/apps")
    arguments = parser.parse_args()
    sys.exit(asyncio.run(run(arguments.seconds, arguments.seed, arguments.only)))
