"""The form of a response body: content negotiation, large lists in chunks, and gzip."""
