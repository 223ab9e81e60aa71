"""The arguments and the result of a step, as its function declares them."""

import contextlib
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
        self._given = self._bound.arguments
        try:
            self._result = _Codec(self._hint("return"))
        except NameError:
            self._result = _Codec(Any)
        self.args: Args = json.loads(to_json(self._bound.arguments))

    def run(self, approved: Args) -> Any:
        try:
            self._bound.arguments = {name: self._argument(name, value) for name, value in approved.items()}
            self._bound.signature.bind(*self._bound.args, **self._bound.kwargs)
        except (TypeError, ValueError, NameError) as error:
            raise NoEffect(f"the edited arguments are invalid: {error}") from error
        return self._function(*self._bound.args, **self._bound.kwargs)

    def encode(self, value: Any) -> str:
        """Returns the JSON of the function's result. Raises ValueError unless that gives an equal value back."""
        # A field may be read by its alias or by its name.
        for by_alias in True, False:
            with contextlib.suppress(Exception):
                if self._result.load(json.loads(text := self._result.dump(value, by_alias))) == value:
                    return text
        raise ValueError(
            f"the {type(value).__name__} that `{self.name}` has returned does not survive JSON; "
            "annotate its exact type, and leave out secrets and excluded fields"
        )

    def result(self, outcome: Outcome) -> Any:
        value = outcome.value_for_code()
        return self._result.load(value) if isinstance(value, str | int | float | list | dict) else value

    def _argument(self, name: str, value: Any) -> Any:
        if name in self.args and value == self.args[name]:
            return self._given[name]
        codec = _Codec(self._hint(name))
        if codec.adapter and name in self.args and codec.load(self.args[name]) != self._given[name]:
            raise ValueError(f"`{name}` does not survive JSON, so it cannot be edited")
        return codec.load(value)

    def _hint(self, name: str) -> Any:
        """Resolves one annotation. Another may name a type that is imported only for type checkers."""
        annotation = getattr(self._function, "__annotations__", {}).get(name, Any)
        one = types.SimpleNamespace(__annotations__={name: annotation})
        return typing.get_type_hints(one, getattr(inspect.unwrap(self._function), "__globals__", {}))[name]


class _Codec:
    def __init__(self, annotation: Any) -> None:
        self.adapter: Any = None
        if _is_json(annotation):
            return
        try:
            from pydantic import TypeAdapter
        except ImportError:
            raise TypeError(
                f"restoring a {annotation} from JSON needs pydantic; install it, or use `task.step`"
            ) from None
        self.adapter = TypeAdapter(annotation)

    def dump(self, value: Any, by_alias: bool) -> str:
        if not self.adapter:
            return to_json(value)
        return str(self.adapter.dump_json(value, by_alias=by_alias, round_trip=True, warnings=False).decode())

    def load(self, value: Any) -> Any:
        return self.adapter.validate_json(json.dumps(value)) if self.adapter else value


def _is_json(annotation: Any) -> bool:
    origin, parts = typing.get_origin(annotation), typing.get_args(annotation)
    if origin in (list, typing.Union, types.UnionType) or (origin is dict and parts[0] is str):
        return all(map(_is_json, parts))
    return annotation in (Any, str, int, float, bool, list, dict, type(None))
