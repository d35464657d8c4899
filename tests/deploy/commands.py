"""Finds ``raylog`` command lines in pages and deployment files, and checks them against the real parser."""

import functools
import re
import shlex
from collections.abc import Iterator
from typing import Any

import typer

from raylog.cli.main import app

_FENCE = re.compile(r"^ *```sh\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
_CONTINUED = re.compile(r"\\\n\s*")
_NAMES = ("raylog", "aws", "kubectl", "ray", "anyscale", "docker", "make", "python", "sudo")
_END = {"|", "||", "&&", ">", ">>", "<", "&", ";", "2>"}


def commands_in_shell(text: str) -> Iterator[list[str]]:
    """Yield the arguments of every ``raylog`` command in a shell script, including quoted ones (``bash -c '…'``)."""
    for line in _CONTINUED.sub(" ", text).splitlines():
        yield from _commands(line)


def commands_in_markdown(text: str) -> Iterator[list[str]]:
    """Yield the ``raylog`` commands in a page's shell blocks, including blocks nested in lists."""
    for block in _FENCE.findall(text):
        yield from commands_in_shell(block)


def _commands(line: str) -> Iterator[list[str]]:
    lexer = shlex.shlex(line, posix=True, punctuation_chars="|&;<>")
    lexer.whitespace_split = True
    words = list(lexer)
    if words[:1] == ["helm"]:
        return  # here, "raylog" is the name of the release
    for at, word in enumerate(words):
        if " " in word and "raylog " in word:
            yield from _commands(word)
        elif word == "raylog" and (at == 0 or not words[at - 1].startswith("-")) and at + 1 < len(words):
            rest = words[at + 1 :]
            end = next((i for i, w in enumerate(rest) if w in _END), len(rest))
            if end and rest[0] != "raylog":
                yield rest[:end]


@functools.cache
def _root_command() -> Any:
    return typer.main.get_command(app)


def check(arguments: list[str]) -> None:
    """Parse one command line without running it. Raises UsageError, or KeyError for an unknown command."""
    command = _root_command()
    words = list(arguments)
    if len(words) == 1 and any(words[0] in option.opts for option in command.params):
        return  # parsing an option such as --version would run it
    while hasattr(command, "commands"):
        command = command.commands[words.pop(0)]
    command.make_context(command.name, words)
