"""Discovery and OpenAPI documents, which describe the served resources to clients."""
