"""A framework's tool calls as steps."""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, get_args

from .._errors import NoEffect, PermanentError
from .._lease import Lease
from .._steps import Effect, Outcome, Step

_PAUSED = "unsupported pause: "


class Tools:
    def __init__(self, lease: Lease, effects: Mapping[str, Effect]) -> None:
        for name, effect in effects.items():
            if effect not in get_args(Effect):
                raise PermanentError(f"invalid effect {effect!r} for tool `{name}`; use `read`, `write` or `ask`")
        self.lease, self._effects = lease, dict(effects)

    def check(self, names: Iterable[str]) -> None:
        """Rejects a misspelt name, which would leave its tool without the approval that was meant for it."""
        known = set(names)
        if unknown := sorted(self._effects.keys() - known):
            raise PermanentError(f"`effects` names {unknown}, but the agent's tools are {sorted(known)}")

    def step(self, name: str, call_id: str | None, args: Mapping[str, Any]) -> Step:
        step_name = re.sub(r"[^A-Za-z0-9_-]", "_", name)[:64]
        return Step(self.lease, step_name, args, self._effects.get(name, "write"), call_id)


def paused(name: str) -> NoEffect:
    """Returns the failure of a tool that asked its framework to pause the run, which a replay could not resume."""
    return NoEffect(f"{_PAUSED}tool `{name}` pauses the run; remove that, and declare it as `ask` in `effects`")


def for_model(outcome: Outcome) -> Any:
    """Returns what the model reads as a tool's result. Raises StepFailed if the tool raised an exception."""
    if outcome.ok or outcome.unknown:
        value = outcome.value()
    elif _PAUSED in outcome.text:
        raise PermanentError(outcome.text.partition(_PAUSED)[2])
    else:
        value = outcome.text
    if not outcome.note:
        return value
    return f"{value if isinstance(value, str) else json.dumps(value)}\n\n{outcome.note}"
