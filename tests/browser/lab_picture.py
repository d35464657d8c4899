"""``make picture``: take the README's screenshot of the report of a built-in simulated experiment."""

import asyncio
import tempfile
from pathlib import Path

from raylog.lab import simulate
from tests.browser.chromium import started
from tests.browser.picture import PICTURE, save

EXPERIMENT = "flash-sale"
WIDTH = 1180
CHARTS = 4


async def take(report: Path) -> bytes:
    async with started(report.with_name("browser")) as browser:
        page = await browser.open(report.as_uri(), size=(WIDTH, WIDTH))
        await page.wait_for("document.querySelector('pre')")
        height = await page.run(f"document.querySelectorAll('figure')[{CHARTS}].offsetTop - 1")
        page = await browser.open(report.as_uri(), size=(WIDTH, height), scale=2)
        await page.wait_for("document.querySelector('pre')")
        return await page.picture(is_whole=False)


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder, "report.html")
        simulate(EXPERIMENT).save(report)
        save(asyncio.run(take(report)), PICTURE.with_name("lab.png"))


if __name__ == "__main__":
    main()
