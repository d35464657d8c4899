"""Types key by key, as a user does. Inserting a whole text would hide a field that loses the focus between keys."""

from collections.abc import Iterable

from tests.browser.chromium import Page

_CODES = {"Backspace": 8, "Tab": 9}


async def press_keys(page: Page, keys: Iterable[str]) -> None:
    """Send characters and named keys to whichever element has the focus."""
    for key in keys:
        fields = {"windowsVirtualKeyCode": _CODES[key]} if key in _CODES else {"text": key.replace("\n", "\r")}
        await page.ask("Input.dispatchKeyEvent", type="keyDown", key=key, **fields)
        await page.ask("Input.dispatchKeyEvent", type="keyUp", key=key)


async def type_into(page: Page, selector: str, text: str) -> None:
    """Replace a field's content."""
    await page.run(f"document.querySelector({selector!r}).focus(); document.activeElement.select()")
    await press_keys(page, text)
