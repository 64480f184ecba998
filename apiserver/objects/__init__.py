"""API objects: their types (api), API machinery (meta), built-in kinds (kinds), their meaning (semantics) and protobuf."""
