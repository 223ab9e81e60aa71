"""The changes that a tool makes to its run context. A replay applies them, because it does not run the tool."""

import contextlib
import functools
import json
import sys
from collections.abc import Mapping, MutableMapping
from typing import Any, get_type_hints

_FIELD_BYTES_MAX = 64 * 1024


def is_changeable(context: object) -> bool:
    return not isinstance(context, str | bytes | int | float | None)


class ContextChanges:
    """The changes of one call to the public fields of an object, to the entries of a dictionary, or to a list."""

    def __init__(self, context: object) -> None:
        self.context = context
        self._before: dict[str, object] = {}
        self.has_begun = False

    def begin(self) -> None:
        self.has_begun = True
        self._before = {name: _fingerprint(value) for name, value in self._fields().items()}

    def end(self) -> dict[str, list[Any] | None]:
        """Returns each changed field: its JSON in a list, an empty list if it is gone, None if it cannot be stored.

        If no annotation gives the value's class, the list also has that class's module and name.
        """
        fields = self._fields()
        changes: dict[str, list[Any] | None] = {name: [] for name in self._before.keys() - fields.keys()}
        for name, value in fields.items():
            if (now := _fingerprint(value)) != self._before.get(name):
                changes[name] = None
                with contextlib.suppress(Exception):
                    if isinstance(now, bytes) and len(now) <= _FIELD_BYTES_MAX:
                        json.dumps(stored := json.loads(now), allow_nan=False)
                        forms = [stored], [stored, type(value).__module__, type(value).__qualname__]
                        changes[name] = next(form for form in forms if self._typed(name, *form) == value)
        return changes

    def restore(self, changes: Mapping[str, list[Any] | None]) -> list[str]:
        """Applies recorded changes, and returns the names of the fields that could not be restored."""
        lost = []
        for name, change in changes.items():
            try:
                self._apply(name, change)
            except Exception:
                lost.append(name)
        return lost

    def _apply(self, name: str, change: list[Any] | None) -> None:
        context = self.context
        if change is None:
            raise ValueError(name)
        if not change:
            return context.__delitem__(name) if isinstance(context, MutableMapping) else delattr(context, name)
        old, new = self._fields().get(name), self._typed(name, *change)
        # The handler may refer to a container too, and a frozen dataclass cannot be given another one.
        if isinstance(old, list) and isinstance(new, list):
            old[:] = new
        elif isinstance(old, dict | set) and type(new) is type(old):
            old.clear()
            old.update(new)
        elif isinstance(context, MutableMapping):
            context[name] = new
        else:
            setattr(context, name, new)

    def _fields(self) -> dict[str, Any]:
        context = self.context
        if isinstance(context, Mapping):
            return {name: value for name, value in context.items() if isinstance(name, str)}
        names = [*getattr(context, "__dict__", ()), *getattr(context, "__slots__", ())]
        fields = {name: getattr(context, name) for name in names if not name.startswith("_") and hasattr(context, name)}
        return {"items": context, **fields} if isinstance(context, list | set) else fields

    def _typed(self, name: str, stored: Any, module: str = "", kind: str = "") -> Any:
        from pydantic import TypeAdapter

        if kind:
            found: Any = functools.reduce(getattr, kind.split("."), sys.modules[module])
            if not (isinstance(found, type) and _is_record(found)):
                raise TypeError(kind)
            return TypeAdapter(found).validate_json(json.dumps(stored))
        try:
            adapter = TypeAdapter(_annotation(type(self.context), name))
        except Exception:
            return stored
        return adapter.validate_json(json.dumps(stored))


def _annotation(kind: type, name: str) -> Any:
    """Resolves one field's annotation. Another field's may name a type that is imported only for type checkers."""
    owner = next(base for base in kind.__mro__ if name in getattr(base, "__annotations__", ()))
    field = type("Field", (), {"__annotations__": {name: owner.__annotations__[name]}})
    return get_type_hints(field, vars(sys.modules[owner.__module__]), dict(vars(owner)))[name]


def _fingerprint(value: object) -> object:
    """Returns a value's JSON, in which a part that has none stands for its identity."""
    from pydantic_core import to_json

    # Serializing an iterator, such as an open file or a cursor, would consume it.
    if not _is_data(value, depth=32):
        return id(value)
    try:
        return to_json(value, fallback=id)
    except Exception:
        return id(value)


def _is_record(value: object) -> bool:
    return hasattr(value, "__dataclass_fields__") or hasattr(value, "__pydantic_fields_set__")


def _is_data(value: object, depth: int) -> bool:
    if isinstance(value, str | int | float | None):
        return True
    if depth == 0 or hasattr(value, "__next__"):
        return False
    if _is_record(value):
        value = [getattr(value, name, None) for name in getattr(value, "__dataclass_fields__", None) or vars(value)]
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, list | tuple | set) else ()
    return all(_is_data(part, depth - 1) for part in parts)
