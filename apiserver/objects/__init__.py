"""API objects: their types (api), API machinery (meta), built-in kinds (kinds), pod helpers (placement) and protobuf."""
