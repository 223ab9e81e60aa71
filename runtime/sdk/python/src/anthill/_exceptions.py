"""The recorded form of a step's exception, from which a replay raises one of the same class."""

import contextlib
import functools
import json
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from ._errors import StepFailed

#: Separates the text of a failure from its record.
SEPARATOR = "\nanthill/exception "
_VALUE_BYTES_MAX = 2000
# The attributes of built-in exceptions that are not in their `__dict__`.
_SLOTS = ("errno", "strerror", "filename")


def describe(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"[:4000].encode(errors="replace").decode()


def record(error: Exception) -> str:
    """Returns the class, the arguments and the attributes of an exception, as far as they are small JSON values.

    Of another attribute, such as a response, only the numbers are recorded, because its text may contain credentials.
    """
    kind = next(base for base in type(error).__mro__ if "_is_restored" not in vars(base))
    attributes = {**vars(error), **{name: getattr(error, name) for name in _SLOTS if isinstance(error, OSError)}}
    plain = {name: value for name, value in attributes.items() if _is_plain(value)}
    parts = {
        "class": [kind.__module__, kind.__qualname__],
        "args": list(error.args) if _is_plain(list(error.args)) else None,
        "attributes": plain,
        "objects": {name: _numbers(value) for name, value in attributes.items() if name not in plain},
    }
    return SEPARATOR + json.dumps({name: part for name, part in parts.items() if part})


def restore(
    text: str, unknown: bool, recorded: str, original: Exception | None, pause: Callable[[str], NoReturn]
) -> StepFailed:
    """Returns a StepFailed that also has the recorded class, if that can be found.

    `original` is the exception itself, unless this is a replay. `pause` is called when a lost attribute is read.
    """
    with contextlib.suppress(Exception):
        parts = json.loads(recorded)
        kind = _find_class(*parts["class"])
        error = _instance(kind)
        message = text.partition(f"{kind.__name__}: ")[2] if unknown else text
        error.args = tuple(parts.get("args", [message]))
        for name, value in parts.get("attributes", {}).items():
            setattr(error, name, value)
        for name, numbers in parts.get("objects", {}).items():
            lost = _LostObject(f"`{kind.__name__}.{name}`", numbers, pause)
            setattr(error, name, getattr(original, name) if original else lost)
        vars(error).update(text=text, unknown=unknown, _message=message)
        return error
    return StepFailed(text, unknown)


def _find_class(module: str, name: str) -> type[Exception]:
    """Looks among the classes that exist, so that a record cannot cause an import."""
    with contextlib.suppress(KeyError, AttributeError):
        found: Any = functools.reduce(getattr, name.split("."), sys.modules[module])
        if issubclass(found, Exception):
            return found  # type: ignore[no-any-return]
    classes = [Exception]
    for each in classes:
        classes += each.__subclasses__()
    # A class that a function defines exists once for each call.
    return next(each for each in reversed(classes) if (each.__module__, each.__qualname__) == (module, name))


def _instance(kind: type) -> StepFailed:
    """Returns an empty StepFailed of a class, or of its nearest base that can be extended."""
    try:
        extended = _with_step_failed(kind)
        return extended.__new__(extended)
    except TypeError:
        return _instance(next(base for base in kind.__bases__ if issubclass(base, Exception)))


@functools.lru_cache(256)
def _with_step_failed(kind: type) -> type[StepFailed]:
    def message(error: Exception) -> Any:
        # Code may make another instance of this class, with `type(error)(...)` or `copy`.
        return vars(error).get("_message") or Exception.__str__(error)

    members = {"_is_restored": True, "__str__": message, "__module__": __name__, "text": "", "unknown": False}
    bases = (kind,) if issubclass(kind, StepFailed) else (StepFailed,) if kind is Exception else (kind, StepFailed)
    return type(kind.__name__, bases, members)


class _LostObject:
    """Stands in for an attribute of a replayed exception that was not JSON."""

    def __init__(self, name: str, numbers: dict[str, Any], pause: Callable[[str], NoReturn]) -> None:
        vars(self).update(numbers, _name=name, _pause=pause)

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_"):
            raise AttributeError(attribute)
        self._pause(f"after a restart, `{attribute}` of {self._name} could not be restored; read it inside the step")


def _is_plain(value: object) -> bool:
    try:
        text = json.dumps(value, allow_nan=False)
    except (TypeError, ValueError):
        return False
    return len(text) <= _VALUE_BYTES_MAX and bool(json.loads(text) == value)


def _numbers(value: object) -> dict[str, Any]:
    fields = getattr(value, "__dict__", {}).items()
    return {name: field for name, field in fields if isinstance(field, int) and not name.startswith("_")}
