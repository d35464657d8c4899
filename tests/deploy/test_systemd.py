"""deploy/systemd: the unit restarts Ray whenever it exits, and uses only options that Ray supports."""

import shlex
from configparser import ConfigParser

import pytest
from ray.scripts.scripts import start

from tests.deploy import commands
from tests.deploy.manifests import DEPLOY

_UNIT = DEPLOY / "systemd" / "raylog-ray.service"
_ENVIRONMENT = DEPLOY / "systemd" / "ray.env"


@pytest.fixture
def unit() -> ConfigParser:
    parser = ConfigParser(interpolation=None)
    parser.optionxform = str  # type: ignore[assignment,method-assign]
    parser.read_string(_UNIT.read_text(encoding="utf-8"))
    return parser


def test_ray_is_restarted_whenever_it_exits(unit: ConfigParser) -> None:
    assert unit["Service"]["Restart"] == "always"
    assert unit["Unit"]["StartLimitIntervalSec"] == "0", "else systemd gives up while the head is away"


def test_the_command_is_valid_for_raylog_and_ray(unit: ConfigParser) -> None:
    lines = _ENVIRONMENT.read_text(encoding="utf-8").splitlines()
    environment = dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))
    command = unit["Service"]["ExecStart"].replace("$RAY_OPTIONS", environment["RAY_OPTIONS"])
    program, *words = shlex.split(command)
    assert program.endswith("/raylog")
    commands.check(words)
    assert words[:2] == ["ray", "start"]
    words.remove("--supervise")  # Raylog's own option
    context = start.make_context("start", words[2:])
    assert context.params["block"]
