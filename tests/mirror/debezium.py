"""Runs Debezium's connector for PostgreSQL in a standalone Kafka Connect worker."""

import subprocess

from raylog.lab.ports import free_port
from tests.interop.java_servers import JAVA, classpath


class Debezium:
    """One connector writes JSON with schemas to the topics ``typed.public.*``, and one without to ``plain.public.*``.

    The worker stores its offsets only when it stops cleanly, so it repeats many events after a kill.
    """

    def __init__(self, folder, bootstrap, database, tables):
        worker = {
            "bootstrap.servers": bootstrap,
            "listeners": f"http://127.0.0.1:{free_port()}",
            "offset.storage.file.filename": folder / "connect.offsets",
            "offset.flush.interval.ms": 3_600_000,
            "task.shutdown.graceful.timeout.ms": 60_000,
            "plugin.discovery": "service_load",
            **_converters(has_schemas=True),
        }
        files = {"worker": worker} | {name: _connector(name, database, tables) for name in ("typed", "plain")}
        self._folder = folder
        self._command = [*JAVA, "-cp", classpath("debezium"), "org.apache.kafka.connect.cli.ConnectStandalone"]
        for name, settings in files.items():
            file = folder / f"{name}.properties"
            file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            self._command.append(file)

    def start(self):
        with (self._folder / "connect.log").open("a") as log:
            self._process = subprocess.Popen(self._command, cwd=self._folder, stdout=log, stderr=log)

    def check(self):
        assert self._process.poll() is None, f"Kafka Connect exited: see {self._folder}/connect.log."

    def stop(self):
        self._process.terminate()
        self._process.wait()

    def kill(self):
        self._process.kill()
        self._process.wait()


def _converters(*, has_schemas):
    settings = {
        "": "org.apache.kafka.connect.json.JsonConverter",
        ".schemas.enable": has_schemas,
        ".replace.null.with.default": False,
    }
    return {f"{part}.converter{name}": value for part in ("key", "value") for name, value in settings.items()}


def _connector(name, database, tables):
    captured = [each for table in tables if table.connector == name for each in table.captured]
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        **dict.fromkeys(("name", "topic.prefix", "slot.name", "publication.name"), name),
        **dict.fromkeys(("database.user", "database.dbname"), "postgres"),
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "plugin.name": "pgoutput",
        "table.include.list": ",".join(f"public.{each}" for each in captured),
        "transforms": "route",
        "transforms.route.type": "io.debezium.transforms.ToLogicalTopicRouter",
        "transforms.route.topic.regex": "(.*)_part[0-9]",
        "transforms.route.topic.replacement": "$1",
        "transforms.route.key.enforce.uniqueness": False,
        "skipped.operations": "none",
        **_converters(has_schemas=name == "typed"),
    }
