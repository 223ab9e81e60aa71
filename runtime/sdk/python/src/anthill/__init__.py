"""Client and durable workers for anthill."""

from ._async_client import AsyncClient
from ._client import Client, Event
from ._errors import AnthillError, JobError, LeaseLost, NoEffect, PermanentError, StepFailed
from ._options import Budget, Effect, JobOptions, ToolEffect
from ._rehearsal import Rehearsal, RehearsalFailed, rehearse
from ._run import step_id
from ._task import AsyncTask, Reply, Task
from ._worker import Card, Worker

__all__ = [
    "AnthillError",
    "AsyncClient",
    "AsyncTask",
    "Budget",
    "Card",
    "Client",
    "Effect",
    "Event",
    "JobError",
    "JobOptions",
    "LeaseLost",
    "NoEffect",
    "PermanentError",
    "Rehearsal",
    "RehearsalFailed",
    "Reply",
    "StepFailed",
    "Task",
    "ToolEffect",
    "Worker",
    "rehearse",
    "step_id",
]
