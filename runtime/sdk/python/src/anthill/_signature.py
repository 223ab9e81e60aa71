"""The arguments and the result of a step, as its function declares them."""

import inspect
import json
import types
import typing
from collections.abc import Callable, Mapping
from typing import Any

from ._errors import NoEffect
from ._steps import Args, Outcome
from ._wire import to_json


def check_arguments(name: str, function: Callable[..., Any], args: Mapping[str, Any]) -> None:
    """Rejects wrong arguments before the step starts. Inside a write, the error would leave it in doubt."""
    try:
        inspect.signature(function, follow_wrapped=False).bind(**args)
    except ValueError:
        pass  # Some built-in functions have no signature.
    except TypeError as error:
        raise TypeError(f"wrong arguments for step `{name}`: {error}") from None


class TypedCall:
    """One call of a function, whose arguments and result are converted from JSON to their annotated types."""

    def __init__(self, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        self.name = function.__name__
        self._function = function
        self._bound = inspect.signature(function).bind(*args, **kwargs)
        self._hints = typing.get_type_hints(function)
        self._result_from_json = _converter(self._hints.get("return", Any))
        self.args: Args = json.loads(to_json(self._bound.arguments))

    def run(self, approved: Args) -> Any:
        try:
            self._bound.arguments = {
                name: self._bound.arguments[name]
                if name in self.args and value == self.args[name]
                else _converter(self._hints.get(name, Any))(value)
                for name, value in approved.items()
            }
            self._bound.signature.bind(*self._bound.args, **self._bound.kwargs)
        except (TypeError, ValueError) as error:
            raise NoEffect(f"the edited arguments are invalid: {error}") from error
        return self._function(*self._bound.args, **self._bound.kwargs)

    def result(self, outcome: Outcome) -> Any:
        value = outcome.value_for_code()
        return self._result_from_json(value) if isinstance(value, str | int | float | list | dict) else value


def _converter(annotation: Any) -> Callable[[Any], Any]:
    if _is_json(annotation):
        return lambda value: value
    try:
        from pydantic import TypeAdapter
    except ImportError:
        raise TypeError(f"restoring a {annotation} from JSON needs pydantic; install it, or use `task.step`") from None
    adapter = TypeAdapter(annotation)
    return lambda value: adapter.validate_json(json.dumps(value))


def _is_json(annotation: Any) -> bool:
    origin, parts = typing.get_origin(annotation), typing.get_args(annotation)
    if origin in (list, typing.Union, types.UnionType) or (origin is dict and parts[0] is str):
        return all(map(_is_json, parts))
    return annotation in (Any, str, int, float, bool, list, dict, type(None))
