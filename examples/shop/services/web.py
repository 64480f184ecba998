"""The service `web`: the page of the shop. It gets its data from the services `prices` and `orders`."""

import os
import socket
from html import escape
from urllib.request import Request, urlopen

from serving import serve

PAGE = """<!doctype html>
<title>Shop</title>
<h1>Shop, version {version}</h1>
<form method="post"><ul>{goods}</ul></form>
<p>Orders so far: {count}</p>
<p>This page is from the pod {pod}.</p>
"""


def request(service: str, path: str = "/", method: str = "GET") -> str:
    with urlopen(Request(f"http://{service}{path}", method=method), timeout=5) as response:
        return response.read().decode()


def respond(method: str, path: str) -> str | None:
    """GET / returns the page, POST /apple orders an apple, and GET /ready is for the readiness probe."""
    if path == "/ready":
        return "ready"
    prices = dict(line.split() for line in request("prices").splitlines())
    if path.removeprefix("/") not in ("", *prices):
        return None
    orders = request("orders", path, method)
    buttons = [
        f'<li>{escape(name)}: {escape(price)} <button formaction="/{escape(name)}">Order</button></li>'
        for name, price in prices.items()
    ]
    return PAGE.format(
        version=os.environ["VERSION"], goods="".join(buttons), count=len(orders.splitlines()), pod=socket.gethostname()
    )


serve(respond, "text/html")
