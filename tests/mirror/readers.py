"""Reads the Iceberg table of a source table with each query engine."""

import json
import subprocess
import warnings
from importlib.util import find_spec
from pathlib import Path

import pyarrow.parquet as pq

from tests.harness.tables import duckdb_with_iceberg
from tests.interop.java_servers import spark_command


def name_of(table):
    return f"raylog.{table.topic.replace('.', '_')}"


class Readers:
    def __init__(self, catalog, folder):
        self._catalog, self._folder = catalog, folder
        self._duckdb = duckdb_with_iceberg()
        self._spark = None
        self.engines = [self.pyiceberg, self.duckdb, self.spark, *([self.polars] if find_spec("polars") else [])]

    def close(self):
        if self._spark:
            self._spark.kill()
            self._spark.communicate()

    def pyiceberg(self, table):
        return self._catalog.load_table(name_of(table)).scan().to_arrow()

    def duckdb(self, table):
        location = self._catalog.load_table(name_of(table)).metadata_location
        return self._duckdb.sql(f"FROM iceberg_scan('{location}')").to_arrow_table()

    def polars(self, table):
        import polars

        with warnings.catch_warnings(action="ignore", category=polars.exceptions.PerformanceWarning):
            return polars.scan_iceberg(self._catalog.load_table(name_of(table))).collect().to_arrow()

    def spark(self, table):
        result = self._folder / "spark-result"
        statement = f"INSERT OVERWRITE DIRECTORY '{result}' USING parquet SELECT * FROM lake.{name_of(table)}"
        assert self._spark_sql(statement) is not None
        return pq.read_table(result)

    def compact(self, table):
        """Let Spark rewrite all of a table's data files. Return False if a concurrent commit has prevented that."""
        arguments = f"table => '{name_of(table)}', options => map('rewrite-all', 'true')"
        results = self._spark_sql(f"CALL lake.system.rewrite_data_files({arguments})")
        return bool(results and results[0]["rewritten_data_files_count"])

    def expire(self, table):
        """Let Spark expire all snapshots but the current one, and delete their files. Return whether it has."""
        arguments = f"table => '{name_of(table)}', older_than => TIMESTAMP '2999-01-01 00:00:00', retain_last => 1"
        results = self._spark_sql(f"CALL lake.system.expire_snapshots({arguments})")
        return bool(results and results[0]["deleted_manifest_lists_count"])

    def _spark_sql(self, statement):
        log = self._folder / "spark.log"
        if not self._spark:
            command = [*spark_command(Path(__file__).with_name("SparkStatements.java")), self._catalog.uri]
            with log.open("w") as errors:
                self._spark = subprocess.Popen(
                    command, cwd=self._folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True
                )
        self._spark.stdin.write(f"{statement}\n")
        self._spark.stdin.flush()
        line = self._spark.stdout.readline()
        assert line, f"Spark failed on {statement}: see {log}."
        return json.loads(line)
