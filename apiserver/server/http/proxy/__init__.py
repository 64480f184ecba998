"""Relays requests and upgraded connections to aggregated API servers, pods, Services and nodes."""
