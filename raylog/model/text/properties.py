"""Parses Java's ``.properties`` syntax, in which Kafka's brokers and clients are configured."""

from raylog.model.errors import InvalidError


def parse_properties(text: str) -> dict[str, str]:
    """Return the names and values in a properties file's text. As in Java, the last value of a repeated name wins, and
    a value keeps its trailing spaces.

    Raises InvalidError for a malformed Unicode escape. The message is a clause for the caller to put after the file's
    name. It gives only a line number, because values may be secrets.
    """
    import javaproperties

    properties, line = {}, 1
    try:
        for element in javaproperties.parse(text):
            line += element.source.count("\n")
            if isinstance(element, javaproperties.KeyValue):
                properties[element.key] = element.value
    except javaproperties.InvalidUEscapeError:
        raise InvalidError(f"line {line} has an invalid \\u escape (write a backslash itself as \\\\)") from None
    return properties
