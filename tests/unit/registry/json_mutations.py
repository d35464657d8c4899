"""Generates random JSON Schemas of every draft, mutations of them, and values to validate."""

import copy
from random import Random

from jsonschema import (
    Draft3Validator,
    Draft4Validator,
    Draft6Validator,
    Draft7Validator,
    Draft201909Validator,
    Draft202012Validator,
)

DRAFTS = (
    Draft3Validator,
    Draft4Validator,
    Draft6Validator,
    Draft7Validator,
    Draft201909Validator,
    Draft202012Validator,
)
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
NAMES = ["a", "b", "ab", "c"]
PATTERNS = ["^a", "^b", "b$", "^ab?"]
SCALARS = [None, True, False, -1, 0, 1, 2, 3, 4, 0.5, 1.5, "", "a", "b", "ab", "abc"]
REFERENCES = ("$ref", "$dynamicRef")
SINGLE = (
    "not",
    "if",
    "then",
    "else",
    "contains",
    "propertyNames",
    "additionalItems",
    "additionalProperties",
    "extends",
)
SINGLE += ("items", "unevaluatedItems", "unevaluatedProperties")
LISTS = ("allOf", "anyOf", "oneOf", "prefixItems")
MAPS = ("properties", "patternProperties", "dependentSchemas", "dependencies")
THEMES = {
    "object": "properties properties properties patternProperties additionalProperties unevaluatedProperties required "
    "unevaluatedProperties minProperties maxProperties propertyNames dependencies dependentRequired dependentSchemas",
    "array": "items prefixItems additionalItems unevaluatedItems contains contains minContains maxContains minItems "
    "maxItems uniqueItems",
    "number": "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf divisibleBy enum const",
    "string": "minLength maxLength pattern enum const",
}
GENERAL = ["type", "allOf", "anyOf", "oneOf", "not", "if", "then", "else", "extends", "disallow", *REFERENCES]


def keywords_of(draft):
    found = {*draft.VALIDATORS, "exclusiveMinimum", "exclusiveMaximum"} - {"format"}
    found |= {"then", "else"} if "if" in found else set()
    return found | ({"minContains", "maxContains"} if "unevaluatedItems" in found else set())


class Generator:
    """Draws schemas of one draft. Most keywords are about one type, the theme, so that they interact."""

    def __init__(self, rng: Random, draft):
        self.rng, self.draft = rng, draft
        self.theme = rng.choice(["object", "object", "object", "array", "array", "number", "string"])
        self.is_old = draft in (Draft3Validator, Draft4Validator)

    def document(self):
        root = self.schema(2, self.theme, size=3)
        return {"root": root, "shared": self.schema(1, self.theme, may_refer=False)}

    def mutated(self, document):
        document = copy.deepcopy(document)
        for _ in range(self.rng.choice([1, 1, 2])):
            places = [(each, name == "root") for name, part in document.items() for each in subschemas(part)]
            node, may_refer = self.rng.choice([(document["root"], True), *places])
            keyword, action = (
                self.rng.choice(
                    [name for name in node if name in keywords_of(self.draft) - {"$recursiveRef"}] or [None]
                ),
                self.rng.random(),
            )
            if keyword is None or action < 0.3:
                self.add_keyword(node, 1, self.theme, may_refer)
            elif action < 0.5:
                del node[keyword]
            else:
                old, new = node[keyword], self.value_of(keyword, 1, self.theme, may_refer)
                if action < 0.8 and keyword in MAPS:
                    new = {**old, **new} if action < 0.65 else dict(list(old.items())[1:])
                elif action < 0.8 and keyword in LISTS:
                    new = [*old, new[0]] if action < 0.65 else old[1:] or new
                node[keyword] = new
        return document

    def schema(self, depth, theme, *, size=2, may_refer=True):
        node = {"type": theme} if self.rng.random() < 0.4 else {}
        for _ in range(self.rng.randint(1, size)):
            self.add_keyword(node, depth, theme, may_refer)
        return node

    def add_keyword(self, node, depth, theme, may_refer):
        names = GENERAL if self.rng.random() < 0.35 else THEMES[theme].split()
        names = [name for name in names if name in keywords_of(self.draft) and (may_refer or name not in REFERENCES)]
        keyword = self.rng.choice(names)
        companions = {"if": ["then"], "then": ["if"], "else": ["if"], "additionalItems": ["items"]}
        companions |= {"minContains": ["contains"], "maxContains": ["contains"]}
        for name in (keyword, *companions.get(keyword, ())):
            node[name] = self.value_of(name, depth, theme, may_refer)

    def value_of(self, keyword, depth, theme, may_refer):
        rng = self.rng

        def same_value():
            if depth <= 0:
                return {"type": rng.choice([theme, *TYPES])}
            return self.schema(depth - 1, theme, may_refer=may_refer)

        def member():
            if rng.random() < 0.12:
                root = {"$recursiveRef" if self.draft is Draft201909Validator else "$ref": "#"}
                return rng.choice([root, {"$ref": "#/definitions/shared"}])
            if depth <= 0 or rng.random() < 0.6:
                return rng.choice([{}, {"enum": [1]}, {"type": "integer"}, {"type": "number"}, {"type": "string"}])
            return self.schema(depth - 1, rng.choice(list(THEMES)), may_refer=may_refer)

        def some(items):
            return rng.sample(items, rng.randint(1, 2))

        match keyword:
            case "type" | "disallow":
                return [*some(TYPES), same_value()] if self.draft is Draft3Validator else some([theme, *TYPES[:3]])
            case "enum":
                return [*some(SCALARS), rng.choice([1, "a", [1], {"a": 1}])]
            case "const":
                return rng.choice(SCALARS)
            case "pattern":
                return rng.choice(PATTERNS)
            case "required":
                return some(NAMES)
            case "multipleOf" | "divisibleBy":
                return rng.choice([0.5, 1, 2, 4])
            case "exclusiveMinimum" | "exclusiveMaximum" if self.is_old:
                return rng.random() < 0.7
            case "uniqueItems":
                return rng.random() < 0.7
            case "$ref":
                return "#/definitions/shared"
            case "$dynamicRef":
                return "#shared"
            case "properties":
                required = {"required": True} if self.draft is Draft3Validator and rng.random() < 0.4 else {}
                return {name: member() | required for name in some(NAMES)}
            case "patternProperties":
                return {pattern: member() for pattern in some(PATTERNS)}
            case "dependencies" | "dependentRequired" | "dependentSchemas":
                has_names = keyword == "dependentRequired" or (keyword == "dependencies" and rng.random() < 0.5)
                return {rng.choice(NAMES): some(NAMES) if has_names else same_value()}
            case "allOf" | "anyOf" | "oneOf":
                return [same_value() for _ in range(rng.randint(1, 3))]
            case "not" | "if" | "then" | "else" | "extends":
                return same_value()
            case "propertyNames":
                return self.schema(0, "string", may_refer=False)
            case "prefixItems":
                return [member() for _ in range(rng.randint(1, 2))]
            case "items" if self.draft is not Draft202012Validator and rng.random() < 0.5:
                return [member() for _ in range(rng.randint(1, 2))]
            case "items" | "contains":
                return member()
            case "additionalProperties" | "additionalItems" | "unevaluatedProperties" | "unevaluatedItems":
                return False if rng.random() < 0.6 else member()
        return rng.randint(0, 3)

    def instance(self, depth=2):
        rng = self.rng
        kind = self.theme if rng.random() < (0.8 if depth == 2 else 0.15) else rng.choice(TYPES)
        if kind == "object" and depth:
            return {
                name: self.instance(depth - 1) for name in rng.sample([*NAMES, "bb", "z"], rng.choice([0, 1, 1, 2, 3]))
            }
        if kind == "array" and depth:
            return [self.instance(depth - 1) for _ in range(rng.randint(0, 4))]
        return rng.choice([1, "a", rng.choice(SCALARS)] if depth < 2 else SCALARS)


def subschemas(node):
    """Yield each subschema that is an object."""
    if isinstance(node, list):
        for each in node:
            yield from subschemas(each)
    elif isinstance(node, dict):
        yield node
        for keyword, value in node.items():
            if keyword in (*SINGLE, *LISTS, "type", "disallow"):
                yield from subschemas(value)
            elif keyword in MAPS:
                yield from subschemas(list(value.values()))
