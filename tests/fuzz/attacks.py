"""Attacks servers while another client uses them: `python -m tests.fuzz.attacks`.

Prints a line for each attack: the longest time that the other client waited for a response, and the server's memory
before, during and after the attack. Fails if the other client had to wait longer than a second, or if the server did not free
its memory.
"""

from __future__ import annotations

import argparse
import asyncio
import sys

from tests.fuzz.apiserver_attacks import API_SERVER
from tests.fuzz.apiserver_http2_attacks import API_SERVER_OVER_HTTP2
from tests.fuzz.measuring import Group, measure
from tests.fuzz.store_attacks import STORE, STORE_WITH_USERS

GROUPS: tuple[Group, ...] = (STORE, STORE_WITH_USERS, API_SERVER, API_SERVER_OVER_HTTP2)
ATTACK_S = 60.0
"""The limit for one attack, including the start of its server."""


async def run(only: str = "") -> int:
    """Returns how many attacks did harm. only: runs the attacks whose names contain this text."""
    failed = 0
    print(f"{'attack':50} {'longest wait':>12} {'before':>8} {'peak':>8} {'after':>8}")
    for group in GROUPS:
        for name, attack in group.attacks.items():
            full_name = f"{group.name}: {name.replace('_', ' ')}"
            if only not in full_name:
                continue
            try:
                async with asyncio.timeout(ATTACK_S), group.start() as target:
                    outcome = await measure(target, attack)
            except Exception as error:  # a request of the other client failed
                failed += 1
                print(f"{full_name:50} FAILED: {type(error).__name__}: {error}", flush=True)
                continue
            failed += not outcome.is_harmless
            _, longest_s, before_mb, peak_mb, after_mb = outcome
            memory = f"{before_mb:5.0f} MB {peak_mb:5.0f} MB {after_mb:5.0f} MB"
            verdict = "" if outcome.is_harmless else "  HARMFUL"
            print(f"{full_name:50} {longest_s:10.2f} s {memory}{verdict}", flush=True)
    return failed


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", help="part of an attack's name, such as 'store' or 'rapid'")
    sys.exit(1 if asyncio.run(run(parser.parse_args().only)) else 0)
