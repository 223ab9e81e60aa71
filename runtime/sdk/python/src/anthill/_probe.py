"""The worker's side of a rehearsal: it logs what a run does, and kills its own process."""

import asyncio
import contextlib
import dataclasses
import enum
import functools
import gc
import hashlib
import importlib
import json
import os
import signal
import sys
import traceback
import types
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from ._run import Run, open_steps, scope
from ._source import is_application, location
from ._wire import to_json

if TYPE_CHECKING:
    from ._steps import Step

#: The file that a rehearsed worker logs to, one JSON object per line.
LOG_VARIABLE = "ANTHILL_REHEARSAL_LOG"
#: The number of steps after which it dies. Without it, it dies when its handler has returned.
KILL_VARIABLE = "ANTHILL_REHEARSAL_KILL"

_DEPTH_MAX = 8
_WRITING_METHODS = {"POST", "PUT", "PATCH", "DELETE", "MAIL"}


def is_rehearsed() -> bool:
    return LOG_VARIABLE in os.environ


def write_log(**entry: Any) -> None:
    with open(os.environ[LOG_VARIABLE], "a", encoding="utf-8") as file:
        file.write(to_json(entry) + "\n")


class RehearsedRun(Run):
    stop_worker: Callable[[], None]
    _steps = 0

    @contextlib.contextmanager
    def taking(self, step: "Step") -> Iterator[None]:
        if open_steps():
            with _watching_captured(step):
                yield
            return
        write_log(request=f"the step `{step.name}`", line=_caller(self._latest.transport.loop))
        before = _memory()
        yield
        changed = [name for name, digest in _memory().items() if before.get(name, digest) != digest]
        write_log(step=step.name, args=step.args, effect=step.effect, changed=changed, line=_definition(step.name))
        self._steps += 1
        if str(self._steps) == os.environ.get(KILL_VARIABLE):
            self._die()

    def note_result(self, work: Any) -> None:
        # The handler may have caught the end of its lease.
        self.attached()
        super().note_result(work)
        write_log(result=work, memory=_memory())
        self._die()

    def fail(self, message: str, **how: bool) -> None:
        write_log(error=message)
        self.stop_worker()
        super().fail(message, **how)

    @contextlib.contextmanager
    def _model_call(self) -> Iterator[None]:
        write_log(request="a model call", line=_caller(self._latest.transport.loop))
        with super()._model_call():
            yield

    def _die(self) -> None:
        # The daemon is told first, so that the next process need not wait for the lease to expire. It knows this
        # message, and does not count it as a crash.
        self.stop_worker()
        self.attached().send({"fail": {"message": "a rehearsal killed its worker", "again": True}})
        os.kill(os.getpid(), getattr(signal, "SIGKILL", signal.SIGTERM))


@contextlib.contextmanager
def _watching_captured(step: "Step") -> Iterator[None]:
    """Logs the captured variables that a step changes within reads. After a crash those run again, and it does not."""
    names = {name for each in _functions() if each.__name__ == step.name for name in each.__code__.co_freevars}
    before = _memory() if names and not any(each.is_exclusive for each in open_steps()) else {}
    yield
    after = _memory() if before else {}
    changed = [name for name in after if name.rpartition(".")[2] in names and before.get(name) != after[name]]
    if changed:
        write_log(inner=step.name, variables=changed, line=_definition(step.name))


@functools.cache
def watch_requests() -> None:
    """Logs each mail, and each HTTP request that may write, that a handler sends outside any step."""

    def note(method: str, host: str) -> None:
        found = scope.get()
        # A thread of its own may be a library's, such as an exporter of traces.
        if method in _WRITING_METHODS and found and not found.steps and not found.is_loose:
            write_log(outside=host, line=_caller(None))

    def audit(event: str, args: tuple[Any, ...]) -> None:
        if event == "http.client.send" and isinstance(args[1], bytes):
            note(args[1][:8].partition(b" ")[0].decode("latin-1"), args[0].host)
        elif event == "smtplib.send":
            note("MAIL", args[0]._host)

    def noting(send: Any) -> Any:
        def noted(transport: Any, request: Any) -> Any:
            note(request.method, request.url.host)
            return send(transport, request)

        return noted

    sys.addaudithook(audit)
    for name in "httpx2", "httpx":
        with contextlib.suppress(ImportError):
            httpx = importlib.import_module(name)
            plain, awaited = httpx.HTTPTransport, httpx.AsyncHTTPTransport
            plain.handle_request = noting(plain.handle_request)
            awaited.handle_async_request = noting(awaited.handle_async_request)


def _caller(loop: asyncio.AbstractEventLoop | None) -> str | None:
    """Returns the application's line that has called, or else one that awaits the framework's own asyncio task."""
    if (line := location(traceback.walk_stack(sys._getframe()))) or not loop:
        return line
    lines = {location(reversed(list(_awaiting(each.get_coro())))) for each in asyncio.all_tasks(loop)}
    return " or ".join(sorted(filter(None, lines)))


def _awaiting(coroutine: Any) -> Iterator[tuple[types.FrameType, int]]:
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame, frame.f_lineno
        coroutine = coroutine.cr_await


def _functions() -> Iterator[types.FunctionType]:
    for each in gc.get_objects():
        if type(each) is types.FunctionType and _is_source(each.__code__.co_filename):
            yield each


def _is_source(file: str | None) -> bool:
    return bool(file and is_application(file) and not file.startswith("<"))


def _definition(name: str) -> str | None:
    code = next((each.__code__ for each in _functions() if each.__name__ == name), None)
    return code and f"{os.path.relpath(code.co_filename)}:{code.co_firstlineno}"


def _memory() -> dict[str, str]:
    """Returns a digest of each of the application's globals, captured variables and attributes, by name."""
    # multiprocessing gives the main module a second name.
    loaded = [(name, each) for name, each in list(sys.modules.items()) if name != "__mp_main__"]
    modules = {name: each for name, each in loaded if _is_source(getattr(each, "__dict__", {}).get("__file__"))}
    values: dict[str, list[Any]] = {}
    for module_name, module in modules.items():
        for name, value in list(vars(module).items()):
            if not name.startswith("__"):
                values[f"{module_name}.{name}".removeprefix("__main__.")] = [value]
    for function in _functions():
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            with contextlib.suppress(ValueError):
                values.setdefault(f"{function.__qualname__.rpartition('.<locals>')[0]}.{name}", []).append(
                    cell.cell_contents
                )
    for each in gc.get_objects():
        if isinstance(module := vars(type(each)).get("__module__"), str) and module in modules:
            for name, value in list(getattr(each, "__dict__", {}).items()):
                values.setdefault(f"{type(each).__name__}.{name}", []).append(value)
    shapes = {name: sorted({_shape(each, modules, _DEPTH_MAX) for each in found}) for name, found in values.items()}
    return {name: hashlib.sha256(json.dumps(shape).encode()).hexdigest() for name, shape in shapes.items()}


def _shape(value: Any, modules: dict[str, Any], depth: int) -> str:
    """Returns a value's data in a form that is equal in every process. A library's object counts as its class."""
    kind = type(value)
    if issubclass(kind, str | bytes | int | float | enum.Enum | None):
        return repr(value)
    if depth and issubclass(kind, dict | set | frozenset):
        parts = value.items() if issubclass(kind, dict) else value
        return str(sorted(_shape(part, modules, depth - 1) for part in list(parts)))
    if depth and issubclass(kind, list | tuple):
        return f"[{','.join(_shape(part, modules, depth - 1) for part in list(value))}]"
    if depth and kind.__module__ in modules:
        fields = [each.name for each in dataclasses.fields(value)] if dataclasses.is_dataclass(value) else None
        state = {name: getattr(value, name, None) for name in fields} if fields else getattr(value, "__dict__", {})
        return _shape(dict(state), modules, depth - 1)
    return kind.__name__
