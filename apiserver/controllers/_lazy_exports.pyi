# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.controllers.catalog import CONTROLLERS as CONTROLLERS
from apiserver.controllers.catalog import EXTERNAL_NODE_CONTROLLERS as EXTERNAL_NODE_CONTROLLERS
from apiserver.controllers.catalog import SIMULATED_VOLUMES as SIMULATED_VOLUMES
from apiserver.controllers.catalog import as_restarted as as_restarted
from apiserver.controllers.catalog import choose_controllers as choose_controllers
from apiserver.controllers.controller import Controller as Controller
from apiserver.controllers.controller import ControllerContext as ControllerContext
from apiserver.controllers.controller import ObjectController as ObjectController
from apiserver.controllers.controller import delete_object as delete_object
from apiserver.controllers.controller import set_finalizer as set_finalizer
from apiserver.controllers.job.cron_job import build_job as build_job
from apiserver.controllers.manager import ControllerManager as ControllerManager
from apiserver.controllers.volume.local_provisioner import LocalVolumeController as LocalVolumeController
