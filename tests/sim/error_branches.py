"""Measures which error branches of the gateway, the leader, the relay and storage the simulations reach.

A branch is an ``except`` clause, a ``suppress`` block, a ``raise`` statement, or an expression that yields a Kafka
error code. A code that is only prepared, such as a default for a lookup, counts as reached when it is evaluated.

An import hook adds one set insertion to each branch and function, which costs far less than tracing.
"""

import ast
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import NamedTuple

from tests.ci.tree import ROOT

PACKAGES = (
    "raylog.gateway",
    "raylog.leader",
    "raylog.protocol.internal.feed",
    "raylog.protocol.internal.publisher",
    "raylog.protocol.internal.writes",
    "raylog.protocol.produce_results",
    "raylog.protocol.relay",
    "raylog.storage",
)
"""The instrumented packages and modules."""
MARK = "__reached__"
"""The global function that instrumented code calls with the key of a branch or function."""
_reached: set[str] = set()


class Branch(NamedTuple):
    file: str
    function: str
    text: str
    occurrence: int
    """Distinguishes branches with the same text in one function."""
    line: int

    @property
    def function_key(self) -> str:
        return f"{self.file} {self.function}"

    @property
    def key(self) -> str:
        """Omits the line, so that coverage remains valid when other code changes."""
        return f"{self.function_key} {self.text} #{self.occurrence}"


def install() -> None:
    """Instrument the packages when they are imported. Further calls have no effect."""
    if _Finder not in sys.meta_path:
        assert sys.modules.keys().isdisjoint(PACKAGES), "the packages were imported without instrumentation"
        sys.meta_path.insert(0, _Finder)


def reached() -> frozenset[str]:
    """Return the keys of the branches and functions that this process has reached."""
    return frozenset(_reached)


def instrument(source: str, file: str) -> tuple[ast.Module, list[Branch]]:
    """Return a module with calls of ``MARK`` added, and its branches."""
    module = ast.parse(source)
    marker = _Marker(file, module)
    return marker.visit(module), marker.branches


def function_keys(source: str, file: str) -> set[str]:
    """Return the keys of a module's functions, except for those that only declare an interface."""
    module = ast.parse(source)
    marker = _Marker(file, module)
    marker.visit(module)
    return marker.functions


def instrumented_files() -> Iterator[Path]:
    for package in PACKAGES:
        path = (ROOT / package.replace(".", "/")).resolve()
        yield from sorted(path.rglob("*.py")) if path.is_dir() else [path.with_suffix(".py")]


def all_branches() -> Iterator[Branch]:
    for path in instrumented_files():
        yield from instrument(path.read_text(), _file_name(path))[1]


class Coverage:
    """The keys that any run has reached. Runs only append to the file, so they may be killed or run concurrently."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._path = folder / "reached.txt"
        self._report_path = folder / "unreached.txt"
        self._path.touch()
        self._keys = self._read()

    def add(self, keys: AbstractSet[str]) -> None:
        with self._path.open("a") as file:
            file.write("".join(f"{key}\n" for key in sorted(keys - self._keys)))
        self._keys |= keys

    def report(self, branches: Iterable[Branch]) -> str:
        """Write the list of unreached branches, and return a summary."""
        keys, total = self._read(), 0
        unreached: defaultdict[bool, list[str]] = defaultdict(list)
        for branch in branches:
            total += 1
            if branch.key not in keys:
                line = f"{branch.file}:{branch.line}: {branch.function}: {branch.text}"
                unreached[branch.function_key in keys].append(line)
        near, far = unreached[True], unreached[False]
        lines = ["# In functions that ran", *near, "", "# In functions that never ran", *far, ""]
        self._report_path.write_text("\n".join(lines))
        return (
            f"Error branches: {total - len(near) - len(far)} of {total} reached. {self._report_path} lists "
            f"{len(near)} in functions that ran, and {len(far)} in functions that never ran."
        )

    def _read(self) -> set[str]:
        return set(self._path.read_text().splitlines())


class _Marker(ast.NodeTransformer):
    def __init__(self, file: str, module: ast.Module) -> None:
        self.branches: list[Branch] = []
        self.functions: set[str] = set()
        self._file = file
        self._constants = set(_error_constants(module))
        self._scopes: list[ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef] = []
        self._occurrences: Counter[tuple[str, str]] = Counter()

    def visit(self, node: ast.AST) -> ast.AST:
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            return self._visit_scope(node)
        if not self._scopes or isinstance(self._scopes[-1], ast.ClassDef):
            return self.generic_visit(node)
        match node:
            case ast.Compare() | ast.pattern() | ast.Assert():
                return node  # these test for an error code, and do not respond with it
            case ast.ExceptHandler():
                mark = self._mark(node, f"except {ast.unparse(node.type) if node.type else 'BaseException'}")
                self.generic_visit(node)
                node.body.insert(0, _at(node, ast.Expr(mark)))
            case ast.With():
                self._visit_with(node)
            case ast.Raise(exc=ast.expr() as error):
                name = ast.unparse(error.func if isinstance(error, ast.Call) else error)
                if name not in ("AssertionError", "NotImplementedError"):
                    node.exc = self._marked(error, f"raise {name}{_message_start(error)}")
            case ast.Attribute() if _is_error_code(node):
                return self._marked(node, ast.unparse(node))
            case ast.Name(ctx=ast.Load()) if node.id in self._constants:
                return self._marked(node, node.id)
            case _:
                self.generic_visit(node)
        return node

    def _visit_scope(self, node: ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) -> ast.AST:
        self._scopes.append(node)
        node.body = [self.visit(statement) for statement in node.body]
        if not isinstance(node, ast.ClassDef) and not all(map(_is_placeholder, node.body)):
            self.functions.add(key := f"{self._file} {self._function}")
            position = 0 if ast.get_docstring(node) is None else 1
            node.body.insert(position, _at(node, ast.Expr(_mark_call(key))))
        self._scopes.pop()
        return node

    def _visit_with(self, node: ast.With) -> None:
        self.generic_visit(node)
        for call in (item.context_expr for item in node.items):
            if isinstance(call, ast.Call) and ast.unparse(call.func) in ("suppress", "contextlib.suppress"):
                body = [ast.Expr(self._mark(node, ast.unparse(call))), ast.Raise()]
                handler = ast.ExceptHandler(ast.Tuple(call.args, ast.Load()), None, body)
                node.body = [_at(node, ast.Try(node.body, [handler], [], []))]

    @property
    def _function(self) -> str:
        return ".".join(scope.name for scope in self._scopes)

    def _mark(self, node: ast.stmt | ast.expr | ast.ExceptHandler, text: str) -> ast.Call:
        self._occurrences[self._function, text] += 1
        branch = Branch(self._file, self._function, text, self._occurrences[self._function, text], node.lineno)
        self.branches.append(branch)
        return _mark_call(branch.key)

    def _marked(self, value: ast.expr, text: str) -> ast.AST:
        """Return ``MARK(key) or value``."""
        return _at(value, ast.BoolOp(ast.Or(), [self._mark(value, text), value]))


def _is_placeholder(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)


def _mark_call(key: str) -> ast.Call:
    return ast.Call(ast.Name(MARK, ast.Load()), [ast.Constant(key)], [])


def _at(original: ast.AST, new: ast.AST) -> ast.AST:
    return ast.fix_missing_locations(ast.copy_location(new, original))


def _is_error_code(node: ast.AST | None) -> bool:
    match node:
        case ast.Attribute(value=ast.Name(id="ErrorCode"), attr=name):
            return name != "none"
    return False


def _error_constants(module: ast.Module) -> Iterator[str]:
    """Yield the names of prepared responses, as in ``_NOT_LED = Rejected(ErrorCode.not_leader_or_follower)``."""
    for statement in module.body:
        match statement:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                if sum(map(_is_error_code, ast.walk(value))) == 1:
                    yield name


def _message_start(error: ast.expr) -> str:
    texts = (node.value for node in ast.walk(error) if isinstance(node, ast.Constant) and isinstance(node.value, str))
    start = "...".join(texts)[:60]
    return f" {start!r}" if start else ""


def _file_name(path: Path) -> str:
    return path.resolve().relative_to(ROOT.resolve()).as_posix()


class _Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        """Compile the instrumented source, which must stay out of the bytecode cache."""
        path = Path(self.path)
        return compile(instrument(path.read_text(), _file_name(path))[0], self.path, "exec", dont_inherit=True)

    def exec_module(self, module: ModuleType) -> None:
        setattr(module, MARK, _reached.add)
        super().exec_module(module)


class _Finder:
    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not any(f"{name}.".startswith(f"{package}.") for package in PACKAGES):
            return None
        spec = PathFinder.find_spec(name, path)
        if spec is not None and spec.origin is not None:
            spec.loader = _Loader(name, spec.origin)
        return spec
