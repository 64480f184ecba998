"""Takes screenshots of the dashboard, for reviewing changes to it: python -m tools.dashboard_pictures DIR

It also records dashboard.gif for the README.
"""

from __future__ import annotations

import base64
import io
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise, product
from pathlib import Path
from typing import Any

from PIL import Image
from playwright.sync_api import Browser, Page, sync_playwright

from apiserver import LocalCluster, ObjectCommands
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.dashboard.broken_shop import create_broken_shop

HELLO = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: hello}
spec:
  replicas: REPLICAS
  selector: {matchLabels: {app: hello}}
  template:
    metadata: {labels: {app: hello}}
    spec: {containers: [{name: hello, image: "IMAGE", resources: {requests: {cpu: "1", memory: 4Gi}}}]}
"""
SERVICE = """---
apiVersion: v1
kind: Service
metadata: {name: hello}
spec: {type: LoadBalancer, selector: {app: hello}, ports: [{port: 8080, targetPort: 80}]}
"""
BROKEN = (
    HELLO.replace("hello", "broken").replace("REPLICAS", "1").replace('"IMAGE"', "broken, command: [sh, -c, exit 3]")
)
LAPTOP, PROJECTOR, PHONE = (1280, 720), (1920, 1080), (390, 844)
GIF_SIZE = (1200, 640)
COLORS = 48
FRAME_S = 0.1


class ScreenshotSession:
    """A cluster, and a browser that shows its dashboard."""

    def __init__(self, browser: Browser, kube: LocalCluster, directory: Path) -> None:
        self._browser = browser
        self.kube = kube
        self._directory = directory

    def apply(self, manifest: str, replicas: int = 3, image: str = "hello:1") -> None:
        user = ObjectCommands(backend_of(self.kube).client(user_agent="kubectl"), manager="kubectl")
        thread_of(self.kube).run(user.apply, manifest.replace("REPLICAS", str(replicas)).replace("IMAGE", image))

    @contextmanager
    def page(self, size: tuple[int, int] = LAPTOP, *, is_dark: bool = False) -> Iterator[Page]:
        """Opens the dashboard in a new browser page."""
        width, height = size
        page = self._browser.new_page(
            viewport={"width": width, "height": height}, color_scheme="dark" if is_dark else "light"
        )
        page.goto(thread_of(self.kube).run(LocalBackend.dashboard, backend_of(self.kube)))
        page.get_by_role("region", name="node node-0").wait_for()
        page.get_by_text("leader", exact=True).wait_for()  # arrives with the first diagnosis
        yield page
        page.close()

    def take(self, name: str, page: Page) -> None:
        time.sleep(1.5)  # waits for the animations to finish
        page.screenshot(path=self._directory / f"{name}.png", full_page=True)

    def take_all(self, name: str) -> None:
        for suffix, size, is_dark in (
            ("laptop", LAPTOP, False), ("light", PROJECTOR, False), ("dark", PROJECTOR, True),
            ("phone-light", PHONE, False), ("phone-dark", PHONE, True),
        ):  # fmt: skip
            with self.page(size, is_dark=is_dark) as page:
                self.take(f"{name}-{suffix}", page)


@contextmanager
def open_session(browser: Browser, directory: Path, **options: Any) -> Iterator[ScreenshotSession]:
    with LocalCluster(members=3, seed=1, **options) as kube:
        yield ScreenshotSession(browser, kube, directory)


def record_gif(screen: ScreenshotSession, file: Path) -> None:
    """Records the creation of a Deployment in slow motion."""
    frames: list[tuple[float, bytes]] = []
    with screen.page(GIF_SIZE) as page:
        # The README is about `apiserver up`, whose clock has no button.
        page.get_by_role("button", name="Clock + 1 min").evaluate("button => button.hidden = true")
        page.get_by_role("button", name="Slow").click()
        session = page.context.new_cdp_session(page)

        def keep(frame: dict[str, Any]) -> None:
            frames.append((frame["metadata"]["timestamp"], base64.b64decode(frame["data"])))
            session.send("Page.screencastFrameAck", {"sessionId": frame["sessionId"]})

        session.on("Page.screencastFrame", keep)
        session.send("Page.startScreencast", {"format": "png"})
        screen.apply(HELLO, replicas=2)
        page.get_by_role("button", name="hello 2/2").wait_for()
        page.get_by_text("now", exact=True).wait_for()
        page.wait_for_timeout(1500)
        session.send("Page.stopScreencast")
    chosen = [frames[0]]
    for frame in frames[1:]:
        if frame[0] - chosen[-1][0] >= FRAME_S:
            chosen.append(frame)
    images = [Image.open(io.BytesIO(data)).convert("RGB") for _, data in chosen]
    width, height = GIF_SIZE
    sample = Image.new("RGB", (width, 2 * height))  # the colors of waiting and of running pods
    for number, image in enumerate((images[len(images) // 2], images[-1])):
        sample.paste(image, (0, number * height))
    palette = sample.quantize(COLORS, dither=Image.Dither.NONE)
    reduced = [image.quantize(palette=palette, dither=Image.Dither.NONE) for image in images]
    times = [1000 * time_s for time_s, _ in chosen]
    durations = [round(after - before) for before, after in pairwise(times)]
    reduced[0].save(file, save_all=True, append_images=reduced[1:], duration=[*durations, 3000], loop=0, optimize=True)


def capture_lesson(screen: ScreenshotSession) -> None:
    """Takes pictures of three pods: at rest, in a rollout, beside a crashing pod, and with a lost node."""
    kube = screen.kube
    screen.apply(HELLO + SERVICE)
    kube.wait("deployment/hello", "Available")
    screen.take_all("quiet")
    screen.apply(HELLO, image="hello:2")
    kube.advance(seconds=10)
    with screen.page() as page:
        back = page.get_by_role("button", name="One change back")
        while page.get_by_text("old version").count() < 2:
            back.click()
        screen.take("rollout", page)
    screen.apply(BROKEN)
    kube.advance(seconds=15)
    screen.take_all("crash")
    with screen.page() as page:
        page.get_by_role("button", name="pod broken").click()
        screen.take("crash-details", page)
        page.keyboard.press("Escape")
        page.get_by_role("region", name="Services").get_by_role("button", name="hello").click()
        screen.take("service", page)
    capture_lost_node(screen, "lost-node", LAPTOP)


def capture_lost_node(screen: ScreenshotSession, name: str, size: tuple[int, int]) -> None:
    """Takes a picture with one failed node and one cordoned node."""
    screen.kube.node("node-1").fail()
    screen.kube.patch("node/node-2", {"spec": {"unschedulable": True}})
    screen.kube.advance(minutes=1)
    with screen.page(size) as page:
        screen.take(name, page)


def capture_problems(screen: ScreenshotSession, pods: int, nodes: int) -> None:
    """Takes pictures of ten problems: as they appear, with one of them selected, and with a lost node."""
    name = f"{pods}-pods-{nodes}-nodes"
    create_broken_shop(screen.kube, pods)
    screen.take_all(name)
    with screen.page(PROJECTOR) as page:
        page.get_by_role("region", name="problems").get_by_role("button", name="deployment/checkout").click()
        screen.take(f"{name}-selected", page)
    capture_lost_node(screen, f"{name}-lost-node", PROJECTOR)


def main(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        with open_session(browser, directory, nodes=3) as screen:
            record_gif(screen, directory / "dashboard.gif")
        with open_session(browser, directory, nodes=3, time="manual") as screen:
            capture_lesson(screen)
        for pods, nodes in product((3, 22, 200), (3, 20)):
            with open_session(browser, directory, nodes=nodes, time="manual") as screen:
                capture_problems(screen, pods, nodes)
        browser.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
