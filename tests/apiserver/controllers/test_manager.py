"""The selection of controllers in a ControllerManager."""

from __future__ import annotations

import pytest

from apiserver.controllers import CONTROLLERS, ControllerManager


def test_controllers_are_chosen_as_in_kube_controller_manager(client, clock):
    assert list(ControllerManager(client, clock).controllers) == list(CONTROLLERS)
    some = ControllerManager(client, clock, ["*", "-garbage-collector-controller"]).controllers
    assert "garbage-collector-controller" not in some and len(some) == len(CONTROLLERS) - 1
    simulated = "simulated-volume-controller"
    assert simulated in ControllerManager(client, clock, ["*", simulated]).controllers
    assert simulated not in ControllerManager(client, clock, ["*", f"-{simulated}", simulated]).controllers
    with pytest.raises(ValueError, match="'nonsense' is not a controller; there are: deployment-controller"):
        ControllerManager(client, clock, ["nonsense"])
