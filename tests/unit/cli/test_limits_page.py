"""docs/limits.md documents every limit, and mentions only limits that exist."""

import re
from dataclasses import asdict

import pytest

from raylog.cli.limits_page import _COMMONLY_TUNED, _DEPENDENT, _INTRODUCTION, DOCUMENT, document
from raylog.model.limits import Limits
from raylog.model.settings.broker_config import BROKER_CONFIGS

LIMITS = {f"{group}.{name}" for group, own in asdict(Limits()).items() for name in own}


def test_the_page_matches_the_source() -> None:
    assert DOCUMENT.read_text(encoding="utf-8") == document(), "Run python -m raylog.cli.limits_page."


@pytest.mark.long
def test_every_limit_is_listed_once() -> None:
    text = document().partition(_DEPENDENT)[0]
    for name in LIMITS:
        assert len(re.findall(rf"(?:^[|-]|,) `{re.escape(name)}` ", text, re.MULTILINE)) == 1


def test_the_text_mentions_only_existing_limits_and_settings() -> None:
    mentioned = set(re.findall(r"`([a-z]+(?:\.[a-z_]+)+)`", _INTRODUCTION)) | _COMMONLY_TUNED
    assert mentioned <= LIMITS | set(BROKER_CONFIGS)
