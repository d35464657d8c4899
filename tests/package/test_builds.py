"""Every way to build Raylog gives the wheel that test_wheel.py runs."""

import sys
from pathlib import Path
from zipfile import ZipFile

import pytest
from packaging.metadata import Metadata

from raylog.version import RELEASE, source_version
from tests.package.wheels import PIP, UV, run

_INFO = f"raylog-{RELEASE}.dist-info"


def checksums(wheel):
    with ZipFile(wheel) as archive:
        return {file.filename: file.CRC for file in archive.infolist()}


def test_the_wheel_has_every_source_file_and_only_names_of_its_own(wheel, repository):
    files = checksums(wheel).keys()
    sources = run("git", "ls-files", "raylog", "actors", "gateway", "controller", cwd=repository).splitlines()
    expected = {f"raylog/{name.removeprefix('raylog/')}" for name in sources if (repository / name).is_file()}
    assert expected <= files
    assert {Path(name).parts[0] for name in files - expected} == {_INFO}


def test_a_tagged_commit_meets_the_rules_of_pypi(wheel):
    run(sys.executable, "-m", "twine", "check", "--strict", wheel, f"raylog-{RELEASE}.tar.gz", cwd=wheel.parent)
    with ZipFile(wheel) as archive:
        metadata = Metadata.from_email(archive.read(f"{_INFO}/METADATA"), validate=True)
    assert str(metadata.version) == metadata.version.public == RELEASE
    assert not [requirement for requirement in metadata.requires_dist if requirement.url]


@pytest.mark.parametrize("way", ["uv", "checkout", "git-url"])
def test_other_builds_give_the_same_wheel(way, wheel, repository, tmp_path):
    pip = (sys.executable, *PIP, "wheel", "--no-deps")
    command = {
        "uv": (*UV, "build", "--python", sys.executable, "--out-dir", tmp_path, repository),
        "checkout": (*pip, repository),
        "git-url": (*pip, f"git+{repository.as_uri()}@v{RELEASE}"),
    }[way]
    run(*command, cwd=tmp_path)
    assert checksums(tmp_path / wheel.name) == checksums(wheel)


def test_an_untagged_commit_keeps_its_version_through_the_archive(repository, tmp_path):
    run("git", "clone", "--no-tags", repository, ".", cwd=tmp_path)
    run(*UV, "build", "--python", sys.executable, cwd=tmp_path)
    version = source_version(tmp_path)
    assert ".g" in version and (tmp_path / f"dist/raylog-{version}-py3-none-any.whl").exists()
