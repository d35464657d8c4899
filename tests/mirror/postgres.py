"""Installs PostgreSQL from conda-forge, and runs it on loopback."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager
from datetime import date, datetime, time
from decimal import Decimal
from pathlib import Path
from tempfile import TemporaryDirectory

from raylog.lab.ports import free_port
from tests.harness.load import until

_PACKAGE = "postgresql=18.6"
_PARSERS = {
    "bool": "true".__eq__,
    "bytea": lambda text: bytes.fromhex(text[2:]),
    "date": date.fromisoformat,
    "time": lambda text: time.fromisoformat(text).isoformat("microseconds"),  # Spark has no such type
    "numeric": Decimal,
    **dict.fromkeys(("int2", "int4", "int8"), int),
    **dict.fromkeys(("float4", "float8"), float),
    **dict.fromkeys(("timestamp", "timestamptz"), datetime.fromisoformat),
}


class Postgres:
    def __init__(self, programs):
        self.port = free_port()
        self._programs = programs
        self._address = ("--host=127.0.0.1", f"--port={self.port}", "--username=postgres")

    def is_ready(self):
        return subprocess.call([self._programs / "pg_isready", "--quiet", *self._address]) == 0

    def run(self, *statements):
        """Run the statements, and return their output lines."""
        command = [self._programs / "psql", "-XqAt", "--set=ON_ERROR_STOP=1", *self._address]
        return subprocess.check_output(command, input=";\n".join(statements), text=True).splitlines()

    def rows(self, table):
        """Return a table's rows, with Python's type for each value."""
        columns = self.run(f"SELECT column_name, udt_name FROM information_schema.columns WHERE table_name = '{table}'")
        types = dict(line.split("|") for line in columns)
        texts = ", ".join(f'"{name}"::text{"[]" if type_[0] == "_" else ""}' for name, type_ in types.items())
        rows = map(json.loads, self.run(f"SELECT to_json(r) FROM (SELECT {texts} FROM {table}) r"))
        return [{name: _parsed(text, types[name].lstrip("_")) for name, text in row.items()} for row in rows]


def _parsed(text, type_):
    if isinstance(text, list):
        return [_parsed(each, type_) for each in text]
    return None if text is None else _PARSERS.get(type_, str)(text)


@contextmanager
def running_postgres(logs):
    assert shutil.which("micromamba"), "make test-mirror installs PostgreSQL with micromamba: install that first."
    # PostgreSQL refuses to run as root, and another user may have no access to the checkout or pytest's folders.
    user = "nobody" if os.geteuid() == 0 else None
    with TemporaryDirectory(prefix="raylog-postgres-") as folder, (logs / "postgres.log").open("w") as log:
        install = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge"]
        subprocess.run([*install, f"--prefix={folder}/conda", _PACKAGE], check=True)
        if user:
            shutil.chown(folder, user)
        programs, options = Path(folder, "conda/bin"), {"cwd": folder, "user": user, "stdout": log, "stderr": log}
        create = [programs / "initdb", "--username=postgres", "--encoding=UTF8", "--no-locale", "--no-sync", "data"]
        subprocess.run(create, check=True, **options)
        database = Postgres(programs)
        settings = ["--wal_level=logical", "--fsync=off", "--listen_addresses=127.0.0.1", "--unix_socket_directories="]
        command = [programs / "postgres", "-D", "data", f"--port={database.port}", "--timezone=UTC", *settings]
        with subprocess.Popen(command, **options) as server:
            try:
                until(database.is_ready, "PostgreSQL starts")
                yield database
            finally:
                server.send_signal(signal.SIGQUIT)
