"""All files that state Raylog's version agree, because the doctor and operators rely on it during upgrades."""

import re
from pathlib import Path

import pytest

from raylog import __version__

ROOT = Path(__file__).parents[3]


def test_the_changelog_begins_with_this_version() -> None:
    heading = re.search(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert heading is not None and heading[1] == __version__


def test_the_helm_chart_has_this_version() -> None:
    chart = (ROOT / "deploy/helm/raylog/Chart.yaml").read_text(encoding="utf-8")
    assert re.findall(r"^(?:version|appVersion): (.+)", chart, re.MULTILINE) == [__version__] * 2


@pytest.mark.parametrize(
    "name", ["deploy/Dockerfile", "deploy/kuberay/base/kustomization.yaml", "docs/guides/single-machine.md"]
)
def test_images_have_this_version_as_their_tag(name: str) -> None:
    tags = re.findall(r"(?:\w/raylog:|newTag: )(\S+)", (ROOT / name).read_text(encoding="utf-8"))
    assert set(tags) == {__version__}
