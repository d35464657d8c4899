"""Writes simulated results in the format that a file's suffix names."""

import json
from abc import ABC, abstractmethod
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raylog.model.errors import InvalidError

if TYPE_CHECKING:
    import pyarrow as pa


class Savable(ABC):
    @abstractmethod
    def to_html(self) -> str: ...

    @abstractmethod
    def to_json(self) -> dict[str, Any]: ...

    @abstractmethod
    def to_arrow(self) -> pa.Table: ...

    def save(self, path: str | Path) -> None:
        """Write the data to a ``.json`` file, the table to a ``.parquet`` or ``.csv`` file, or else the HTML report."""
        from pyarrow import csv, parquet, repeat

        path = Path(path)
        try:
            with path.open("wb") as file:
                match path.suffix.lower():
                    case ".json":
                        file.write(f"{json.dumps(self.to_json())}\n".encode())
                    case ".parquet":
                        parquet.write_table(self.to_arrow(), file)
                    case ".csv":
                        table = self.to_arrow()
                        csv.write_csv(table.append_column("simulated", repeat(True, len(table))), file)
                    case _:
                        file.write(self.to_html().encode(errors="replace"))
        except OSError as error:
            raise InvalidError(f"{path} cannot be written: {error.strerror}.") from error
