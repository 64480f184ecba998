"""The service `orders`: stores the orders on a volume, so that a restart does not lose them."""

import os
from pathlib import Path

from serving import serve

ORDERS = Path("/data/orders")


def respond(method: str, path: str) -> str:
    """POST /apple orders an apple. The response is always the list of all orders."""
    if method == "POST":
        with ORDERS.open("a") as file:
            file.write(path.removeprefix("/") + "\n")
            file.flush()
            os.fsync(file.fileno())
    return ORDERS.read_text() if ORDERS.exists() else ""


serve(respond)
