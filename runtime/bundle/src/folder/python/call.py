"""Calls a bundle's Python function: `tool NAME` for tools/NAME.py, or `check NAME` for programs/NAME.py.

With ANTHILL_SERVE_CALLS set to the JSON of its `may.read`, a tool takes one call per line of input until a call fails or its state may be stale.
"""

from __future__ import annotations

import ast
import enum
import functools
import importlib.util
import inspect
import itertools
import json
import os
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import FrameType
from typing import Any, TextIO

REJECTED = 1
BROKEN = 2
# Tells anthill that a tool which writes has changed nothing.
NOT_CALLED = 65
# Audit events whose first argument is a path, and those that may fetch data whose changes cannot be seen.
FILE_EVENTS = {"open", "os.listdir", "os.scandir", "sqlite3.connect"}
EXTERNAL_EVENTS = {"socket.connect", "subprocess.Popen", "os.system"}
TRACKED_FILES_MAX = 1000
GRANTED_FILES_MAX = 200


def verdict(value: Any, is_condition: bool = False) -> Any:
    if value is None or (is_condition and value in ("", [])):
        raise TypeError(
            f"the check returned an expression that is {value!r}, as a failed search is: use `assert`, or append `or None` if that accepts"
        )
    return value


class GuardReturns(ast.NodeTransformer):
    """Makes a check fail if it returns a computed `None`. Otherwise `return re.search(..)` would accept what it does not match."""

    def guard(self, value: ast.expr) -> ast.expr:
        operands = value.values if isinstance(value, ast.BoolOp) else [value]
        last = operands[-1]
        is_text = isinstance(last, ast.JoinedStr) or (
            isinstance(last, ast.Constant) and isinstance(last.value, str)
        )
        if isinstance(value, ast.IfExp):
            value.body = self.guard(value.body)
            value.orelse = self.guard(value.orelse)
        elif isinstance(value, ast.BoolOp) and isinstance(value.op, ast.Or):
            operands[-1] = self.guard(last)
        elif not is_text and not isinstance(value, ast.Constant):
            arguments = [value, ast.Constant(len(operands) > 1)]
            call = ast.Call(ast.Name("_anthill_verdict", ast.Load()), arguments, [])
            return ast.fix_missing_locations(ast.copy_location(call, value))
        return value

    def visit(self, node: ast.AST) -> ast.AST:
        if isinstance(node, ast.Return) and node.value:
            node.value = self.guard(node.value)
        is_nested = isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef))
        return node if is_nested else self.generic_visit(node)


def load(folder: str, name: str) -> Callable[..., Any]:
    path = os.path.abspath(f"{folder}/{name}.py")
    spec = importlib.util.spec_from_file_location(f"{folder}_{name}", path)
    assert spec is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    name = name.replace("-", "_")
    with open(path, "rb") as file:
        tree = ast.parse(file.read(), path)
    if folder == "programs":
        found = [node for node in tree.body if getattr(node, "name", None) == name]
        if not found:
            raise TypeError(f"define the check at the top level, with `def {name}`")
        GuardReturns().generic_visit(found[-1])
    vars(module)["_anthill_verdict"] = verdict
    exec(compile(tree, path, "exec", dont_inherit=True), vars(module))  # noqa: S102
    function: Callable[..., Any] = getattr(module, name)
    return function


@functools.lru_cache(maxsize=None)  # noqa: UP033
def event_loop() -> Any:
    """Returns one loop for all calls, because a module's clients stay bound to the loop that first used them."""
    import asyncio

    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    return loop


def finish(result: Any, serves: bool = False) -> Any:
    if not inspect.iscoroutine(result):
        return result
    import asyncio  # Only on demand, because it doubles the time of a start.

    if not serves:
        return asyncio.run(result)
    loop = event_loop()
    try:
        return loop.run_until_complete(result)
    finally:
        tasks = asyncio.all_tasks(loop)
        for task in tasks:
            task.cancel()
        if tasks:
            loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))


def plain(value: Any) -> Any:
    """Returns the JSON form of a value that has none of its own."""
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, Mapping):
        return dict(value)
    if hasattr(value, "__dataclass_fields__"):
        return {name: getattr(value, name) for name in value.__dataclass_fields__}
    for method in ["model_dump", "to_dict", "tolist"]:
        if hasattr(value, method):
            return getattr(value, method)()
    if isinstance(value, Iterable):
        return list(value)
    return vars(value) if " object at 0x" in str(value) else str(value)


def call(function: Callable[..., Any], arguments: dict[str, Any]) -> Any:
    for name, parameter in inspect.signature(function).parameters.items():
        # JSON Schema counts 2.0 as an integer.
        if parameter.annotation in (int, "int") and isinstance(
            arguments.get(name), float
        ):
            # Via its digits, because `int(1e23)` is 99999999999999991611392.
            from decimal import Decimal

            arguments[name] = int(Decimal(repr(arguments[name])))
    return function(**arguments)


def to_json(result: Any) -> str:
    # JSON has no NaN.
    value = json.loads(json.dumps(result, default=plain), parse_constant=lambda _: None)
    return json.dumps(value, ensure_ascii=False)


def tool(function: Callable[..., Any], arguments: dict[str, Any]) -> tuple[int, str]:
    result = finish(call(function, arguments))
    return 0, result if isinstance(result, str) else to_json(result)


@functools.lru_cache(maxsize=1)
def bundle_modules(folder: str, _loaded: int) -> list[Any]:
    modules = list(sys.modules.values())
    return [
        each
        for each in modules
        if str(getattr(each, "__dict__", {}).get("__file__")).startswith(
            folder + os.sep
        )
    ]


def holds_iterator(folder: str) -> bool:
    """Whether a module of the bundle holds an iterator or an open file, which the next call would find at its end."""
    modules = bundle_modules(folder, len(sys.modules))
    return any(
        isinstance(value, Iterator)
        for module in modules
        for value in list(vars(module).values())
    )


def list_files(folder: str) -> list[tuple[str, object]]:
    return [(path, file_version(path)) for path in walk(folder) if path != folder]


def walk(path: str) -> Iterator[str]:
    yield path
    for parent, folders, files in os.walk(path):
        yield from (os.path.join(parent, name) for name in folders + files)


def file_version(path: str) -> object:
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def importing_file() -> str | None:
    """Returns the file whose module-level code is running in this thread, other than this script."""
    frame: FrameType | None = sys._getframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    is_import = frame and frame.f_globals is not globals()
    return frame.f_code.co_filename if frame and is_import else None


def is_library(path: str) -> bool:
    return "-packages/" in path or path.startswith((os.path.dirname(os.__file__), "<"))


class Sources:
    """Records what a tool has read, because its variables may hold a copy that a new process would read again."""

    def __init__(self, folder: str, grants: list[str]) -> None:
        self.folder = folder
        self.versions: dict[str, object] = {}
        self.is_loading = True
        self.is_untracked = False
        # Native libraries and existence checks raise no audit event, but the sandbox limits them to these paths.
        for grant in grants:
            paths = list(itertools.islice(walk(grant), GRANTED_FILES_MAX + 1))
            self.track(paths if len(paths) <= GRANTED_FILES_MAX else [grant])
        events = FILE_EVENTS | EXTERNAL_EVENTS

        def audit(event: str, arguments: tuple[Any, ...]) -> None:
            if event in events:
                self.record(event, arguments)

        sys.addaudithook(audit)

    def track(self, paths: list[str]) -> None:
        for path in map(os.path.abspath, paths):
            self.versions.setdefault(path, file_version(path))

    def record(self, event: str, arguments: tuple[Any, ...]) -> None:
        importer = importing_file()
        if importer and is_library(importer) and not importer.startswith(self.folder):
            return
        if event in EXTERNAL_EVENTS:
            self.is_untracked |= self.is_loading or importer is not None
        elif isinstance(arguments[0], (str, bytes, os.PathLike)):
            path = os.fsdecode(arguments[0])
            if event == "sqlite3.connect" and path.startswith("file:"):
                from urllib.parse import unquote, urlsplit

                path = unquote(urlsplit(path).path)
            self.track([path, f"{path}-wal"] if event == "sqlite3.connect" else [path])

    def may_have_changed(self) -> bool:
        if self.is_untracked or len(self.versions) > TRACKED_FILES_MAX:
            return True
        known = list(self.versions.items())
        return any(file_version(path) != version for path, version in known)


def serve(
    function: Callable[..., Any],
    requests: Iterable[bytes],
    output: TextIO,
    sources: Sources,
) -> None:
    """Takes calls until one leaves something behind that could change the next one's result."""
    start = os.getcwd()
    scratch = os.environ["TMPDIR"]
    files = list_files(scratch)
    for number, line in enumerate(requests):
        # A call that is not acknowledged goes to a new process.
        if number and sources.may_have_changed():
            return
        print(file=output, flush=True)
        span, arguments = json.loads(line)
        if span:
            os.environ["TRACEPARENT"] = span
        result = finish(call(function, arguments), serves=True)
        prefix = "" if isinstance(result, str) else "="
        sys.stdout.flush()
        print(prefix + to_json(result), file=output, flush=True)
        if holds_iterator(sources.folder) or list_files(scratch) != files:
            return
        os.chdir(start)


def check(function: Callable[..., Any], given: dict[str, Any]) -> tuple[int, str]:
    named = {
        key: given[key]
        for key in list(inspect.signature(function).parameters)[1:]
        if key in given
    }
    try:
        result = finish(function(given["work"], **named))
    except AssertionError as error:
        result = str(error) or False
    if result is None or result is True or result in ("", []):
        return 0, ""
    objections = (
        [result]
        if isinstance(result, str)
        else ["it gave no reason"]
        if result is False
        else result
    )
    if not isinstance(objections, list) or not all(
        isinstance(line, str) for line in objections
    ):
        raise TypeError(
            f"the check returned {result!r}: return True to accept, or the objections as text"
        )
    return REJECTED, "\n".join(objections)


def main() -> int:
    kind, name = sys.argv[1:]
    # The result has standard output to itself: whatever the function prints goes to standard error.
    output = os.fdopen(os.dup(1), "w", encoding="utf-8", errors="replace")
    os.dup2(2, 1)
    sys.path.pop(0)
    sys.path.extend(os.path.abspath(path) for path in ["programs", "."])
    serves = os.environ.pop("ANTHILL_SERVE_CALLS", None)
    sources = Sources(os.getcwd(), json.loads(serves)) if serves else None
    # Nor can the function read the requests.
    requests = os.fdopen(os.dup(0), "rb")
    empty, other_end = os.pipe()
    os.close(other_end)
    os.dup2(empty, 0)
    function = None
    try:
        function = load("tools" if kind == "tool" else "programs", name)
        if sources:
            sources.is_loading = False
            serve(function, requests, output, sources)
            return 0
        code, text = (tool if kind == "tool" else check)(function, json.load(requests))
    except (Exception, SystemExit) as error:
        if isinstance(error, SystemExit) and error.code and function and kind == "tool":
            raise
        frames = traceback.extract_tb(error.__traceback__)
        own = [
            frame
            for frame in frames
            if os.path.basename(frame.filename) == f"{name}.py"
        ]
        place = f" ({name}.py, line {own[-1].lineno})" if own else ""
        print(f"{type(error).__name__}: {error}{place}", file=sys.stderr)
        return NOT_CALLED if kind == "tool" and function is None else BROKEN
    with output:
        output.write(text)
    return code


if __name__ == "__main__":
    sys.exit(main())
