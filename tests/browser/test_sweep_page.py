"""The page of a sweep, with few and with many variants, and markup in every text."""

import random
from dataclasses import replace

from raylog.lab.sweeps.figures import Run
from tests.browser.chromium import DESKTOP, PHONE, started
from tests.browser.test_lab_report import ILLEGIBLE, TEXT
from tests.unit.lab.sweeps import run_of, sweep_of


def made_up(count):
    rng = random.Random(1)
    centres = [(rng.uniform(0, 900), rng.uniform(1000, 1400)) for _ in range(count)]
    runs = [[run_of(x * rng.uniform(0.9, 1.1), y + rng.uniform(0, 20), seed) for seed in (1, 2)] for x, y in centres]
    sweep = sweep_of(*runs, [run_of(0, 1100, policy_fault=TEXT), Run(seed=2, error=TEXT)])
    hostile = replace(sweep.variants[-1], policy=TEXT, settings={TEXT: TEXT})
    return replace(sweep, title=TEXT, settings={TEXT: TEXT}, notes=[TEXT], variants=[*sweep.variants[:-1], hostile])


async def test_the_plot_is_legible_and_keeps_text_as_text(tmp_path, request):
    async with started(tmp_path / "browser") as browser:
        for count, size in ((8, DESKTOP), (300, DESKTOP), (8, PHONE)):
            path = tmp_path / f"sweep-{count}-{size[0]}.html"
            made_up(count).save(path)
            page = await browser.open(path.as_uri(), size=size, is_dark=size == PHONE)
            await page.wait_for("document.querySelector('ul')")
            if folder := request.config.getoption("--screenshots"):
                await page.screenshot(folder / f"{path.stem}.png")
            assert TEXT in await page.run("document.querySelector('.notice.bad').innerText")
            assert await page.run("document.querySelectorAll('g > .mean').length") == count + 1
            assert await page.run("document.querySelectorAll('g > .ring, g > .hollow').length") == 2
            assert await page.run("document.querySelectorAll('img, script:not(#raylog-lab)').length") == 0
            assert await page.run("document.documentElement.scrollWidth - innerWidth") <= 0
            assert page.errors == []
            if size == DESKTOP:  # on a phone, the plot scrolls within its frame
                assert await page.run(ILLEGIBLE) == []
