"""The service `prices`: returns the price list, which comes from a ConfigMap."""

from pathlib import Path

from serving import serve

PRICES = Path("/etc/prices/prices")

serve(lambda method, path: PRICES.read_text() if path == "/" else None)
