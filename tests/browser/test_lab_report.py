"""The reports of simulated runs, with a month of data, hundreds of events and markup in every text."""

from dataclasses import replace

import numpy as np

from raylog.lab.model.timeline import Mark
from raylog.lab.report.compare import comparison
from tests.browser.chromium import DESKTOP, PHONE, started
from tests.browser.test_console_pages import HOSTILE
from tests.unit.lab.timelines import NODE_MIB_S, result_of, scenario_of

TEXT = f"</script></title>{HOSTILE}"
ROW_S = 600
ILLEGIBLE = """[...document.querySelectorAll('figure')].flatMap((figure) => {
  const frame = figure.getBoundingClientRect();
  const texts = [...figure.querySelectorAll('text')];
  const boxes = texts.map((text) => text.getBoundingClientRect());
  const overlap = (a, b) => a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  const isBad = (a) => a.height < 9 || a.left < frame.left || a.right > frame.right || boxes.some((b) => overlap(a, b));
  return texts.filter((_, at) => isBad(boxes[at])).map((text) => text.textContent);
})"""


def month(late_rows):
    at_s = np.arange(0, 30 * 86_400, ROW_S)
    mib_s = 1500 - 1000 * np.cos(2 * np.pi * at_s / 86_400)
    mib_s[2000] = 9000
    nodes = np.roll(np.ceil(mib_s / NODE_MIB_S), late_rows).clip(max=60)
    result = result_of(
        mib_s,
        nodes,
        scenario=scenario_of(nodes_max=60, zones=("a", "b", TEXT)),
        row_s=ROW_S,
        serving_by_zone=dict.fromkeys(("a", "b", TEXT), nodes / 3),
        events=tuple(Mark(float(at), TEXT) for at in sorted(np.random.default_rng(1).choice(at_s, 400))),
        policy_faults=(Mark(60, TEXT),),
    )
    return replace(result, name="x" * 120, title=TEXT, about=TEXT, policy=TEXT, source=TEXT, notes=[TEXT])


async def test_reports_are_legible_and_keep_text_as_text(tmp_path, request):
    pages = {"report": month(1).to_html(), "comparison": comparison(month(1), month(20))}
    async with started(tmp_path / "browser") as browser:
        for name, markup in pages.items():
            path = tmp_path / f"{name}.html"
            path.write_text(markup)
            for size, is_dark in ((DESKTOP, False), (PHONE, True)):
                page = await browser.open(path.as_uri(), size=size, is_dark=is_dark)
                await page.wait_for("document.querySelector('pre')")
                if folder := request.config.getoption("--screenshots"):
                    await page.screenshot(folder / f"lab-{name}-{size[0]}.png")
                assert "simulated" in await page.run("document.querySelector('.notice').innerText")
                assert TEXT in await page.run("document.querySelector('.notice.bad').innerText")
                assert await page.run("document.querySelectorAll('figure').length") == 6
                assert await page.run("document.querySelectorAll('img, script:not(#raylog-lab)').length") == 0
                assert await page.run("document.documentElement.scrollWidth - innerWidth") <= 0
                assert await page.run(ILLEGIBLE) == page.errors == []
