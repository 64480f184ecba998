"""The host's DNS settings, which containers share."""

from __future__ import annotations

from pathlib import Path

from apiserver.nodes.runtime import DnsConfig


def read_resolver() -> DnsConfig:
    """Returns the settings in /etc/resolv.conf, which are empty if there is no such file."""
    path = Path("/etc/resolv.conf")
    settings: dict[str, list[str]] = {"nameserver": [], "search": [], "options": []}
    lines = path.read_text().splitlines() if path.exists() else []
    for words in map(str.split, lines):
        if words and words[0] in settings:
            settings[words[0]] += words[1:]
    return DnsConfig(settings["nameserver"], settings["search"], settings["options"])


def read_node_resolver(server: str) -> DnsConfig:
    """Returns the settings of a node: those of the host, with `server` as the only nameserver unless it is ""."""
    host = read_resolver()
    return host._replace(servers=[server]) if server else host
