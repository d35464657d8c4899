"""Every way to build Raylog gives the wheel that test_wheel.py runs, and installing it harms no other package."""

import sys
from pathlib import Path
from zipfile import ZipFile

import pytest
from packaging.metadata import Metadata

from raylog.version import RELEASE, source_version
from tests.package.wheels import PIP, UV, install, run
from tests.released.sources import extract

_INFO = f"raylog-{RELEASE}.dist-info"
_USERS_PROJECT = """
build-system = {requires = ["setuptools"], build-backend = "setuptools.build_meta"}
project = {name = "my-actors", version = "1"}
tool.setuptools.packages = ["actors"]
"""


def checksums(wheel):
    with ZipFile(wheel) as archive:
        return {file.filename: file.CRC for file in archive.infolist()}


def test_the_wheel_has_every_source_file_and_only_names_of_its_own(wheel, repository):
    files = checksums(wheel).keys()
    sources = run("git", "ls-files", "raylog", "actors", "gateway", "controller", cwd=repository).splitlines()
    expected = {f"raylog/{name.removeprefix('raylog/')}" for name in sources if (repository / name).is_file()}
    assert expected - files == {"raylog/old_names.py", "raylog/old_names.pth"}
    assert {Path(name).parts[0] for name in files - expected} == {
        _INFO,
        "_raylog_old_names.py",
        "_raylog_old_names.pth",
    }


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


@pytest.mark.parametrize("has_init", [True, False], ids=["regular", "namespace"])
@pytest.mark.parametrize("kind", ["copied", "editable", "editable-in-a-later-site"])
def test_a_users_actors_package_is_unaffected(kind, has_init, wheel, tmp_path):
    project = tmp_path / "project"
    (project / "actors").mkdir(parents=True)
    (project / "pyproject.toml").write_text(_USERS_PROJECT)
    (project / "actors/settings.py").write_text("print('my settings')")
    if has_init:
        (project / "actors/__init__.py").write_text("print('my package')")
    python = install(tmp_path / "venv", project if kind == "copied" else f"--editable={project}")
    program = "import actors.settings"
    if kind == "editable-in-a-later-site":
        (site,) = tmp_path.glob("venv/lib/*/site-packages")
        program = f"import site; site.addsitedir({str(site)!r}); {program}"
        python = install(tmp_path / "other", "--no-deps", wheel)
    for step in (("install", "--no-deps", wheel), ("uninstall", "raylog")):
        run(*UV, "pip", *step, "--python", python, cwd=tmp_path)
        assert run(python, "-c", program, cwd=tmp_path) == "my package\n" * has_init + "my settings\n"


@pytest.mark.parametrize("release", ["e163bbd", "ecb4b499"], ids=["whole-actors-package", "ten-actors-modules"])
def test_pip_upgrades_a_release_that_installed_actors(release, wheel, tmp_path):
    extract(release, tmp_path / "old")
    python = install(tmp_path / "venv", "--no-deps", tmp_path / "old")
    (actors,) = tmp_path.glob("venv/lib/*/site-packages/actors")
    run(python, "-O", "-m", "actors.settings", cwd=tmp_path)  # pip leaves optimised bytecode, and so the folder
    run(sys.executable, *PIP, "--python", python, "install", "--no-deps", "--no-compile", wheel, cwd=tmp_path)
    assert not list(actors.glob("*.py"))
    assert "=raylog.actors.warm" in run(python, "-m", "actors.settings", cwd=tmp_path)
