"""Seeded Avro and Protobuf schemas, with encoded values that are ordinary, unusual or damaged.

The encoders are written by hand, because the libraries never emit some legal encodings, such as sized blocks or a
repeated scalar field. ``odd`` is the probability of each unusual or invalid choice.
"""

import itertools
import struct
from random import Random

from google.protobuf import duration_pb2, timestamp_pb2, wrappers_pb2
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

from tests.harness.schema_registry import record_type

_TEXTS = [text.encode() for text in ("", "a", "b", "\0", "grüß", "\uffff", "𝄞", "x" * 200)]
_NOT_TEXTS = [b"\xff", b"\xc3", b"\xed\xa0\x80", b"\xc0\x80"]
_FLOATS = [0.0, -0.0, 1.5, 0.1, -1e30, float("inf"), float("nan")]
_LIMITS = [2**31, 2**53, 2**63, 2**63 // 10**9, 719_162, 2_932_896]
_LIMITS += [seconds * unit for seconds in (62_135_596_800, 253_402_300_800) for unit in (1, 10**3, 10**6)]


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def zigzag(number):
    return varint(2 * number if number >= 0 else -2 * number - 1)


def damaged(rng: Random, value: bytes) -> bytes:
    at = rng.randint(0, len(value))
    inserted = rng.choice([rng.randbytes(1), rng.randbytes(5), varint(2**64 - 2), varint(2**32), b"\x80" * 11])
    return rng.choice([value[:at], value + inserted, value[:at] + inserted + value[at + 1 :], value + value])


def _number(rng, bits, odd):
    if rng.random() < odd:
        return rng.choice((-1, 1)) * rng.choice(_LIMITS) + rng.randint(-1, 1)
    return rng.choice((-1, 1)) * rng.getrandbits(rng.randint(0, bits))


def _text(rng, odd):
    return rng.choice(_NOT_TEXTS if rng.random() < odd else _TEXTS)


class RandomAvro:
    def __init__(self, rng: Random, *, has_any_union: bool) -> None:
        self._rng, self._has_any_union = rng, has_any_union
        self._named, self._numbers = {}, itertools.count()
        self.schema = self._record(0)

    def _declared(self, **schema):
        name = f"shop.T{next(self._numbers)}"
        return self._named.setdefault(name, {**schema, "name": name})

    def _record(self, depth):
        count = self._rng.randint(1, 3) if depth else 6
        return self._declared(**record_type(**{f"f{at}": self._field(depth + 1) for at in range(count)}))

    def _field(self, depth):
        rng = self._rng
        if (draw := rng.random()) < 0.5:
            return self._type(depth)
        if draw < 0.8:
            branches = [self._type(depth)]
        elif self._has_any_union:
            branches = [self._type(depth), self._record(depth + 1)]
        else:
            branches = rng.sample(["int", "float", "double"], 2) if draw < 0.95 else ["int", "long"]
        if rng.random() < 0.8:
            branches.insert(rng.randint(0, len(branches)), "null")
        return branches

    def _type(self, depth):
        rng = self._rng
        decimal = {"logicalType": "decimal", "precision": rng.choice((4, 19, 38, 64)), "scale": rng.randint(0, 4)}
        time = rng.choice(("", "local-")) + "timestamp-" + rng.choice(("millis", "micros", "nanos"))
        choices = [
            *[lambda: rng.choice(["boolean", "int", "long", "float", "double", "bytes", "string"])] * 4,
            lambda: {"type": "int", "logicalType": rng.choice(("date", "time-millis"))},
            lambda: {"type": "long", "logicalType": time},
            lambda: {"type": "bytes", **decimal},
            lambda: self._declared(type="fixed", size=rng.choice((2, 9, 16)), **rng.choice(({}, decimal))),
            lambda: self._declared(type="enum", symbols=["A", "B", "C"]),
            lambda: {"type": "array", "items": rng.choice(("float", "double"))},
        ]
        if depth < 3:
            choices += 2 * [
                lambda: self._record(depth),
                lambda: {"type": "array", "items": self._field(depth + 1)},
                lambda: {"type": "map", "values": self._field(depth + 1)},
            ]
            choices.append(lambda: rng.choice([*self._named, {"type": "string", "logicalType": "uuid"}]))
        return rng.choice(choices)()

    def value(self, odd, schema=None):
        rng, schema = self._rng, schema or self.schema
        if isinstance(schema, list):
            tag = rng.randrange(len(schema))
            return zigzag(rng.randint(-2, 3) if rng.random() < odd else tag) + self.value(odd, schema[tag])
        schema = self._named.get(schema, {"type": schema}) if isinstance(schema, str) else schema
        match kind := schema["type"]:
            case "null":
                return b""
            case "record":
                return b"".join(self.value(odd, field["type"]) for field in schema["fields"])
            case "array":
                return self._blocks([self.value(odd, schema["items"]) for _ in range(rng.randint(0, 3))], odd)
            case "map":
                keys = (rng.choices if rng.random() < 10 * odd else rng.sample)(_TEXTS, k=rng.randint(0, 2))
                return self._blocks([zigzag(len(key)) + key + self.value(odd, schema["values"]) for key in keys], odd)
            case "boolean":
                return bytes([rng.randrange(256 if rng.random() < odd else 2)])
            case "enum":
                return zigzag(rng.randint(-2, 4) if rng.random() < odd else rng.randrange(3))
            case "int" | "long":
                bits = {"int": (31, 19), "long": (63, 45)}[kind]["logicalType" in schema]
                return zigzag(_number(rng, bits, 5 * odd))
            case "float" | "double":
                return struct.pack(f"<{kind[0]}", rng.choice(_FLOATS))
        data = _text(rng, odd) if kind == "string" else self._bytes(schema, odd)
        return data if kind == "fixed" else zigzag(len(data)) + data

    def _bytes(self, schema, odd):
        rng = self._rng
        if "precision" not in schema or rng.random() < odd:
            return rng.randbytes(schema.get("size", rng.randint(0, 18)))
        size = schema.get("size", rng.randint(1, 16))
        limit = min(10 ** min(schema["precision"], 38) - (rng.random() >= 5 * odd), 2 ** (8 * size - 1) - 1)
        return rng.choice((-limit, limit, rng.randint(-limit, limit))).to_bytes(size, signed=True)

    def _blocks(self, items, odd):
        cut = self._rng.randint(0, len(items)) if self._rng.random() < 10 * odd else 0
        encoded = b""
        for block in filter(None, (items[:cut], items[cut:])):
            data = b"".join(block)
            encoded += self._rng.choice((zigzag(len(block)), zigzag(-len(block)) + zigzag(len(data)))) + data
        return encoded + b"\0"


_SCALARS = sorted(set(Field.Type.values()) - {Field.TYPE_GROUP, Field.TYPE_MESSAGE, Field.TYPE_ENUM})
_KEYS = [Field.TYPE_STRING, Field.TYPE_SINT32, Field.TYPE_UINT64, Field.TYPE_BOOL]
_IMPORTS = [timestamp_pb2.DESCRIPTOR, duration_pb2.DESCRIPTOR, wrappers_pb2.DESCRIPTOR]


class RandomProtobuf:
    def __init__(self, rng: Random) -> None:
        self._rng = rng
        syntax, imports = rng.choice(("proto2", "proto3")), [file.name for file in _IMPORTS]
        self._file = file = FileDescriptorProto(name="random", syntax=syntax, dependency=imports)
        file.enum_type.add(name="E", value=[{"name": "A", "number": 0}, {"name": "B", "number": 2}])
        file.message_type.add(name="Empty")
        tree = file.message_type.add(name="Tree")
        tree.field.add(name="next", number=1, label=Field.LABEL_OPTIONAL, type_name=".Tree")
        name = self._message(0)
        pool = DescriptorPool()
        for each in _IMPORTS:
            pool.AddSerializedFile(each.serialized_pb)
        self.message = pool.AddSerializedFile(file.SerializeToString()).message_types_by_name[name]

    def _message(self, depth):
        rng = self._rng
        message = self._file.message_type.add(name=f"M{len(self._file.message_type)}")
        message.oneof_decl.add(name="choice")
        for at, number in enumerate(rng.sample(range(1, 40), 4 if depth else 8)):
            field = {"name": f"f{at}", "number": number, "label": Field.LABEL_OPTIONAL}
            type_, draw = self._type(depth), rng.random()
            if at < 2:
                field["oneof_index"] = 0
            elif draw < 0.5:
                field["label"] = Field.LABEL_REPEATED
                if draw < 0.2:
                    entry = message.nested_type.add(name=f"F{at}Entry", options={"map_entry": True})
                    entry.field.add(name="key", number=1, label=Field.LABEL_OPTIONAL, type=rng.choice(_KEYS))
                    entry.field.add(name="value", number=2, label=Field.LABEL_OPTIONAL, **type_)
                    type_ = {"type_name": f".{message.name}.{entry.name}"}
            elif draw < 0.6 and self._file.syntax == "proto2":
                field["label"] = Field.LABEL_REQUIRED
            message.field.add(**field, **type_)
        return message.name

    def _type(self, depth):
        rng = self._rng
        if (draw := rng.random()) < 0.2 and depth < 2:
            return {"type_name": f".{self._message(depth + 1)}"}
        if draw < 0.65:
            return {"type": rng.choice(_SCALARS)}
        known = rng.choice(list(rng.choice(_IMPORTS).message_types_by_name.values())).full_name
        return {"type_name": "." + rng.choice(["E", "E", "Empty", "Tree", *[known] * 5])}

    def value(self, odd, message=None):
        rng, parts = self._rng, []
        for field in (message or self.message).fields:
            count = rng.randint(0, 2) if field.is_repeated or rng.random() < odd else int(rng.random() < 0.7)
            items = [self._item(field, odd) for _ in range(count)]
            if field.is_repeated and items and items[0][0] != 2 and rng.random() < 0.5:
                items = [(2, b"".join(data for _, data in items))]
            for wire, data in items:
                number = rng.randint(1, 50) if rng.random() < odd else field.number
                parts.append(varint(number << 3 | wire) + (varint(len(data)) if wire == 2 else b"") + data)
        rng.shuffle(parts)
        return b"".join(parts)

    def _item(self, field, odd):
        """Return a wire type and the data."""
        rng = self._rng
        match field.type:
            case Field.TYPE_MESSAGE:
                return 2, self.value(odd, field.message_type)
            case Field.TYPE_STRING | Field.TYPE_BYTES:
                return 2, _text(rng, odd if field.type == Field.TYPE_STRING else 0.5)
            case Field.TYPE_FLOAT | Field.TYPE_FIXED32 | Field.TYPE_SFIXED32:
                return 5, struct.pack("<f", rng.choice(_FLOATS))
            case Field.TYPE_DOUBLE | Field.TYPE_FIXED64 | Field.TYPE_SFIXED64:
                return 1, struct.pack("<d", rng.choice(_FLOATS))
            case Field.TYPE_ENUM:
                return 0, varint(rng.randrange(4))
        number = _number(rng, {"seconds": 33, "nanos": 29}.get(field.name, 63), odd)
        return 0, varint(abs(number) if field.name == "nanos" and rng.random() >= odd else number % 2**64)
