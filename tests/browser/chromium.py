"""Chromium without a screen, driven by its own protocol over a WebSocket."""

import asyncio
import base64
import itertools
import json
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

_NAMES = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome")
_FLAGS = (
    *("--headless", "--remote-debugging-port=0", "--disable-gpu", "--disable-quic", "--disable-sync", "--no-first-run"),
    "--hide-scrollbars",
    *("--disable-background-networking", "--disable-component-update"),
)
PATIENCE_S = 60
PHONE, DESKTOP = (390, 844), (1360, 900)


def find() -> str | None:
    return next((path for name in _NAMES if (path := shutil.which(name))), None)


_CODES = {"Backspace": 8, "Tab": 9}


class Chromium:
    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._numbers = itertools.count(1)
        self._answers: dict[int, asyncio.Future[Any]] = {}
        self._pages: dict[str, Page] = {}

    async def listen(self) -> None:
        async for message in self._socket:
            said = json.loads(message.data)
            if "id" in said:
                self._answers.pop(said["id"]).set_result(said)
            elif said.get("sessionId") in self._pages:
                self._pages[said["sessionId"]].told(said["method"], said["params"])

    async def ask(self, method: str, session: str = "", **params: Any) -> Any:
        number = next(self._numbers)
        answer = self._answers[number] = asyncio.get_running_loop().create_future()
        await self._socket.send_json(
            {"id": number, "method": method, "params": params, **({"sessionId": session} if session else {})}
        )
        said = await answer
        assert "error" not in said, said
        return said["result"]

    async def open(self, url: str, *, size: tuple[int, int] = DESKTOP, scale: int = 1, is_dark: bool = False) -> Page:
        """``scale`` is how many pixels of the screen, in each direction, a pixel of the page has."""
        target = (await self.ask("Target.createTarget", url="about:blank"))["targetId"]
        session = (await self.ask("Target.attachToTarget", targetId=target, flatten=True))["sessionId"]
        page = self._pages[session] = Page(self, session)
        for domain in ("Page", "Runtime", "Log"):
            await page.ask(f"{domain}.enable")
        width, height = size
        await page.ask(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if is_dark else "light"}
        await page.ask("Emulation.setEmulatedMedia", features=[scheme])
        await page.ask("Page.navigate", url=url)
        return page


class Page:
    """``errors`` has what went wrong in it: exceptions, refused scripts and styles, and dialogs of scripts."""

    def __init__(self, browser: Chromium, session: str) -> None:
        self._browser = browser
        self._session = session
        self.errors: list[str] = []

    def told(self, method: str, params: Any) -> None:
        if method == "Runtime.exceptionThrown":
            self.errors.append(str(params["exceptionDetails"]))
        elif method == "Log.entryAdded" and params["entry"]["level"] == "error":
            self.errors.append(params["entry"]["text"])
        elif method == "Page.javascriptDialogOpening":
            self.errors.append(f"dialog: {params['message']}")

    async def ask(self, method: str, **params: Any) -> Any:
        return await self._browser.ask(method, self._session, **params)

    async def run(self, script: str) -> Any:
        """The value of an expression, or what it promises."""
        said = await self.ask("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in said, said["exceptionDetails"]
        return said["result"].get("value")

    async def wait_for(self, condition: str) -> None:
        """Returns once an expression is true. Fails with what the page shows instead."""
        looks = PATIENCE_S * 20
        is_true = await self.run(
            f"new Promise((done) => {{ let left = {looks}; const look = () => ({condition}) ? done(true) : left-- ? "
            "setTimeout(look, 50) : done(false); look(); })"
        )
        if not is_true:
            raise TimeoutError(f"never: {condition}\n{await self.run('document.body.innerText')}")

    async def type(self, selector: str, text: str) -> None:
        """Replace a field's text key by key. Each key goes to the element that has the focus by then."""
        field = f"document.querySelector({json.dumps(selector)})"
        await self.wait_for(field)
        await self.run(f"{field}.focus(); {field}.select()")
        await self.key("Backspace", 8)
        await self.press_keys(text)

    async def press_keys(self, keys: Iterable[str]) -> None:
        """Send characters, Backspace and Tab to whichever element has the focus."""
        for key in keys:
            fields = {"windowsVirtualKeyCode": _CODES[key]} if key in _CODES else {"text": key.replace("\n", "\r")}
            await self.ask("Input.dispatchKeyEvent", type="keyDown", key=key, **fields)
            await self.ask("Input.dispatchKeyEvent", type="keyUp", key=key)

    async def key(self, name: str, code: int) -> None:
        """Press a key that types no character. ``code`` is its virtual key code."""
        for kind in ("rawKeyDown", "keyUp"):
            await self.ask("Input.dispatchKeyEvent", type=kind, key=name, code=name, windowsVirtualKeyCode=code)

    async def press(self, text: str, within: str = "body") -> None:
        """Click the button or link with this text, once there is one."""
        found = (
            f"[...document.querySelectorAll({json.dumps(f'{within} :is(button, a)')})]"
            f".find((one) => one.textContent === {json.dumps(text)})"
        )
        await self.wait_for(found)
        await self.run(f"{found}.click()")

    async def wait_for_text(self, text: str, within: str = "body") -> None:
        await self.wait_for(f"document.querySelector({json.dumps(within)})?.innerText.includes({json.dumps(text)})")

    async def picture(self, *, is_whole: bool = True) -> bytes:
        """The page as a PNG, or what the window shows of it."""
        shot = await self.ask("Page.captureScreenshot", captureBeyondViewport=is_whole)
        return base64.b64decode(shot["data"])

    async def screenshot(self, path: Path) -> None:
        await asyncio.to_thread(path.write_bytes, await self.picture())

    async def close(self) -> None:
        await self.ask("Page.close")


@asynccontextmanager
async def started(folder: Path) -> AsyncIterator[Chromium]:
    """``folder`` is new, and gets the browser's files."""
    path = find()
    assert path, f"None of these is on the PATH: {', '.join(_NAMES)}."
    as_root = ["--no-sandbox"] if os.geteuid() == 0 else []
    process = await asyncio.create_subprocess_exec(
        path, *_FLAGS, *as_root, f"--user-data-dir={folder}", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    )
    try:
        assert process.stderr is not None
        while b"DevTools listening on " not in (line := await process.stderr.readline()):
            assert line, "Chromium has ended."
        async with (
            aiohttp.ClientSession() as client,
            client.ws_connect(line.split()[-1].decode(), max_msg_size=0) as socket,
        ):
            browser = Chromium(socket)
            listening = asyncio.create_task(browser.listen())
            yield browser
            listening.cancel()
    finally:
        process.kill()
        await process.communicate()
