"""Takes screenshots of the dashboard, for reviewing changes to it: python tools/dashboard_pictures.py DIR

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
from itertools import pairwise
from pathlib import Path
from typing import Any

from PIL import Image
from playwright.sync_api import Browser, Page, sync_playwright

from apiserver.cluster import AsyncLocalCluster, ObjectCommands
from kvcluster.process.loop_thread import LoopThread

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
NODE_LOST_TIMEOUT_S = 60.0
"""The timeout for the node lifecycle controller, whose grace period is 40 s."""
GIF_SIZE = (1200, 640)
COLOURS = 48
FRAME_S = 0.1


class ScreenshotSession:
    """A cluster, and a browser that shows its dashboard."""

    def __init__(self, browser: Browser, cluster: AsyncLocalCluster, thread: LoopThread, directory: Path) -> None:
        self._browser = browser
        self.cluster = cluster
        self.run = thread.run
        self._directory = directory

    def apply(self, manifest: str, replicas: int = 3, image: str = "hello:1") -> None:
        user = ObjectCommands(self.cluster.client(user_agent="kubectl"), manager="kubectl")
        self.run(user.apply, manifest.replace("REPLICAS", str(replicas)).replace("IMAGE", image))

    @contextmanager
    def page(self, size: tuple[int, int] = LAPTOP, *, is_dark: bool = False) -> Iterator[Page]:
        """Opens the dashboard in a new browser page."""
        width, height = size
        page = self._browser.new_page(
            viewport={"width": width, "height": height}, color_scheme="dark" if is_dark else "light"
        )
        page.goto(self.run(self.cluster.dashboard))
        page.get_by_role("region", name="node node-0").wait_for()
        yield page
        page.close()

    def take(self, name: str, page: Page) -> None:
        time.sleep(1.5)  # waits for the animations to finish
        page.screenshot(path=self._directory / f"{name}.png")

    def take_all(self, name: str) -> None:
        for suffix, size, is_dark in (
            ("light", LAPTOP, False), ("dark", LAPTOP, True), ("projector", PROJECTOR, False), ("phone", PHONE, False),
        ):  # fmt: skip
            with self.page(size, is_dark=is_dark) as page:
                self.take(f"{name}-{suffix}", page)


@contextmanager
def open_session(browser: Browser, directory: Path, nodes: int) -> Iterator[ScreenshotSession]:
    thread = LoopThread("the cluster")
    cluster = AsyncLocalCluster(nodes=nodes, members=3, seed=1)
    thread.run(cluster.start)
    thread.run(cluster.wait_ready)
    yield ScreenshotSession(browser, cluster, thread, directory)
    thread.run(cluster.stop)
    thread.stop()


def record_gif(screen: ScreenshotSession, file: Path) -> None:
    """Records the creation of a Deployment in slow motion."""
    frames: list[tuple[float, bytes]] = []
    with screen.page(GIF_SIZE) as page:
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
    sample = Image.new("RGB", (width, 2 * height))  # the colours of waiting and of running pods
    for number, image in enumerate((images[len(images) // 2], images[-1])):
        sample.paste(image, (0, number * height))
    palette = sample.quantize(COLOURS, dither=Image.Dither.NONE)
    reduced = [image.quantize(palette=palette, dither=Image.Dither.NONE) for image in images]
    times = [1000 * time_s for time_s, _ in chosen]
    durations = [round(after - before) for before, after in pairwise(times)]
    reduced[0].save(file, save_all=True, append_images=reduced[1:], duration=[*durations, 3000], loop=0, optimize=True)


def main(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        with open_session(browser, directory, 3) as screen:
            record_gif(screen, directory / "dashboard.gif")
            screen.apply(HELLO + SERVICE)
            screen.run(screen.cluster.objects.wait, "deployment/hello", "Available")
            screen.take_all("quiet")
            screen.apply(HELLO, image="hello:2")
            screen.run(
                screen.cluster.objects.wait,
                "deployment/hello",
                lambda found: found["status"].get("updatedReplicas") == 3,
            )
            time.sleep(1)
            with screen.page() as page:
                back = page.get_by_role("button", name="One change back")
                while page.get_by_text("old version").count() < 2:
                    back.click()
                screen.take("rollout", page)
            screen.apply(BROKEN)
            time.sleep(15)
            screen.take_all("crash")
            with screen.page() as page:
                page.get_by_role("button", name="pod broken").click()
                screen.take("crash-details", page)
                page.keyboard.press("Escape")
                page.get_by_role("region", name="Services").get_by_role("button", name="hello").click()
                screen.take("service", page)
            screen.cluster.fleet.node("node-1").fail()
            with screen.page() as page:
                page.get_by_role("region", name="node node-1, NotReady").wait_for(timeout=1000 * NODE_LOST_TIMEOUT_S)
                screen.take("lost-node", page)
        with open_session(browser, directory, 30) as screen:
            screen.apply(HELLO + SERVICE, replicas=100)
            screen.run(screen.cluster.objects.wait, "deployment/hello", "Available")
            time.sleep(3)
            screen.take_all("many")
        browser.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
