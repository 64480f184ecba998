"""The messages of the events at the start of a container, which depend on the version of Kubernetes."""

from apiserver.features import is_enabled


def describe_present_image(image: str) -> str:
    """Returns the message of the event Pulled for an image that needed no pull."""
    message = f'Container image "{image}" already present on machine'
    return f"{message} and can be accessed by the pod" if is_enabled("PulledEventNamesAccess") else message


def describe_start(container: str) -> tuple[str, str]:
    """Returns the messages of the events Created and Started."""
    if is_enabled("ContainerEventsWithoutName"):
        return "Container created", "Container started"
    return f"Created container: {container}", f"Started container {container}"
