"""A mutant that overwrites the annotations of its ConfigMap and of its pod template. Its corrected twin merges them.

It does not watch its dependents, so only a change of the Site makes it reconcile.
"""

from api import Api, Object
from controller import choose, run

IS_FAULTY = choose(True, False)
ANNOTATIONS = {"example.com/managed": "true"}


def annotate(metadata: Object) -> bool:
    """Sets the operator's annotations, and returns whether that has changed anything."""
    existing = metadata.get("annotations", {})
    metadata["annotations"] = ANNOTATIONS if IS_FAULTY else existing | ANNOTATIONS
    return metadata["annotations"] != existing


def reconcile(api: Api, site: Object) -> None:
    config = api.ensure("configmaps", {"metadata": {"name": "blog", "annotations": ANNOTATIONS}})
    if annotate(config["metadata"]):
        api.update("configmaps", config)

    labels = {"site": "blog"}
    template = {
        "metadata": {"labels": labels, "annotations": ANNOTATIONS},
        "spec": {"containers": [{"name": "web", "image": "nginx:1.28"}]},
    }
    spec = {"selector": {"matchLabels": labels}, "template": template}
    deployment = api.ensure("deployments", {"metadata": {"name": "blog"}, "spec": spec})
    if annotate(deployment["spec"]["template"]["metadata"]):
        api.update("deployments", deployment)


if __name__ == "__main__":
    run(reconcile)
