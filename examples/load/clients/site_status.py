"""A kopf operator that copies a field of each Site to its status. Start it with `kopf run`."""

import kopf


@kopf.on.startup()
def configure(settings: kopf.OperatorSettings, **_):
    settings.posting.enabled = False  # otherwise each change also creates Events


@kopf.on.create("example.com", "v1", "sites")
@kopf.on.update("example.com", "v1", "sites", field="spec")
async def report_servers(spec: kopf.Spec, patch: kopf.Patch, **_):
    patch.status["servers"] = spec["servers"]
