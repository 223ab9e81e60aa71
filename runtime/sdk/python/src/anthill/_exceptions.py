"""The recorded form of a step's exception, from which a replay raises one of the same class."""

import contextlib
import functools
import json
import sys
from ast import literal_eval
from collections.abc import Callable, Mapping
from types import MemberDescriptorType
from typing import Any, NoReturn, cast

from ._errors import StepFailed

#: Separates the text of a failure from its record.
SEPARATOR = "\nanthill/exception "
_VALUE_BYTES_MAX = 2000
# The attributes of a StepFailed, unless the exception has its own.
_STEP_FIELDS = ("text", "unknown")


def describe(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"[:4000].encode(errors="replace").decode()


def record(error: Exception | None, changes: Mapping[str, Any] | None) -> str:
    """Returns the text to append to that of a step without a value."""
    parts = {**(parts_of(error) if error is not None else {}), **({"changes": changes} if changes else {})}
    return SEPARATOR + json.dumps(parts) if parts else ""


def parts_of(error: Exception) -> dict[str, Any]:
    """Returns the class, the arguments and the attributes of an exception, as far as they are small JSON or literals.

    Of another attribute, such as a response, only the numbers are recorded, because its text may contain credentials.
    """
    kind = next(base for base in type(error).__mro__ if "_is_restored" not in vars(base))
    # Built-in exceptions keep their attributes in slots.
    members = (each for base in kind.__mro__ for each in vars(base).items())
    slots = (name for name, each in members if type(each) is MemberDescriptorType and not name.startswith("__"))
    attributes = {**{name: getattr(error, name) for name in slots if hasattr(error, name)}, **vars(error)}
    if isinstance(error, StepFailed):
        for name in *attributes.get("_step_fields", _STEP_FIELDS), "_step_fields", "_message", "_is_partial":
            attributes.pop(name, None)
    # An AttributeError refers to any object, which may contain credentials too.
    known = {
        name: value for name, value in attributes.items() if name != "obj" or not isinstance(error, AttributeError)
    }
    plain = {name: value for name, value in known.items() if _is_plain(value)}
    literals = {name: text for name, value in known.items() if name not in plain and (text := _literal(value))}
    return {
        "class": [kind.__module__, kind.__qualname__],
        "arguments": [_literal(each) for each in error.args],
        "attributes": plain,
        "literals": literals,
        "objects": {name: _numbers(value) for name, value in attributes.items() if name not in plain | literals},
    }


def restore(
    text: str, unknown: bool, parts: Mapping[str, Any], original: Exception | None, pause: Callable[[str], NoReturn]
) -> StepFailed:
    """Returns a StepFailed that also has the recorded class, if that can be found.

    `original` is the exception itself, unless this is a replay. `pause` is called when a lost attribute is used.
    """
    with contextlib.suppress(Exception):
        kind = _find_class(*parts["class"])
        error = _instance(kind)
        message = text.partition(f"{kind.__name__}: ")[2] if unknown else text
        arguments = parts.get("arguments", [repr(message)])
        lost = _LostObject(f"`{kind.__name__}.args`", {}, pause)
        error.args = original.args if original else tuple(literal_eval(each) if each else lost for each in arguments)
        attributes = {name: literal_eval(each) for name, each in parts.get("literals", {}).items()}
        for name, numbers in parts.get("objects", {}).items():
            lost = _LostObject(f"`{kind.__name__}.{name}`", numbers, pause)
            attributes[name] = getattr(original, name) if original else lost
        for name, value in (attributes := attributes | parts.get("attributes", {})).items():
            # This passes by the `__setattr__` of a frozen class.
            BaseException.__setattr__(error, name, value)
        fields = {"text": text, "unknown": unknown}
        fields = {name: value for name, value in fields.items() if name not in attributes and not hasattr(kind, name)}
        is_partial = bool(parts.get("objects")) or not all(arguments)
        vars(error).update(fields, _step_fields=list(fields), _message=message, _is_partial=is_partial)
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
        return vars(error)["_message"] if "_message" in vars(error) else Exception.__str__(error)

    def shown(error: Exception) -> Any:
        # Logging the exception must not use its lost parts.
        return f"{kind.__name__}({str(error)!r})" if vars(error).get("_is_partial") else cast(Any, kind).__repr__(error)

    members = {name: value for name, value in {"text": "", "unknown": False}.items() if not hasattr(kind, name)}
    members |= {"_is_restored": True, "__str__": message, "__repr__": shown, "__module__": __name__}
    bases = (kind,) if issubclass(kind, StepFailed) else (StepFailed,) if kind is Exception else (kind, StepFailed)
    return type(kind.__name__, bases, members)


class _LostObject:
    """Stands in for an attribute of a replayed exception that was not JSON."""

    _pause: Callable[[str], NoReturn]

    def __init__(self, name: str, numbers: dict[str, Any], pause: Callable[[str], NoReturn]) -> None:
        vars(self).update(numbers, _name=name, _pause=pause)

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_"):
            raise AttributeError(attribute)
        self._pause(f"after a restart, `{attribute}` of {self._name} could not be restored; read it inside the step")

    def _use(self, *_: object) -> NoReturn:
        self._pause(f"after a restart, {self._name} could not be restored; read it inside the step")

    __repr__ = __str__ = __format__ = __bool__ = __eq__ = __hash__ = __iter__ = __len__ = __getitem__ = _use
    __lt__ = __le__ = __gt__ = __ge__ = __int__ = __float__ = __bytes__ = __fspath__ = __call__ = _use
    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = __truediv__ = __rtruediv__ = __neg__ = _use
    # `isinstance` reads this.
    __class__ = property(_use)


def _literal(value: object) -> str | None:
    if issubclass(type(value), str | bytes | int | float | tuple | list | dict | set | None):
        with contextlib.suppress(Exception):
            if len(text := repr(value)) <= _VALUE_BYTES_MAX and literal_eval(text) == value:
                return text
    return None


def _is_plain(value: object) -> bool:
    if type(value) is _LostObject:
        return False
    try:
        text = json.dumps(value, allow_nan=False)
    except (TypeError, ValueError):
        return False
    return len(text) <= _VALUE_BYTES_MAX and bool(json.loads(text) == value)


def _numbers(value: object) -> dict[str, Any]:
    fields = getattr(value, "__dict__", {}).items()
    return {name: field for name, field in fields if not name.startswith("_") and isinstance(field, int)}
