"""Locations in the application's own code, as opposed to its libraries."""

import os
import sysconfig
import traceback
from collections.abc import Iterable
from types import FrameType

_LIBRARIES = (os.path.dirname(__file__) + os.sep, sysconfig.get_path("stdlib") + os.sep, "<frozen")


def is_application(file: str) -> bool:
    return not file.startswith(_LIBRARIES) and "site-packages" not in file and "dist-packages" not in file


def location(frames: Iterable[tuple[FrameType, int]]) -> str | None:
    """Returns `FILE:LINE` of the first frame that is in the application."""
    files = ((frame.f_code.co_filename, line) for frame, line in frames)
    return next(
        (f"{file.removeprefix(os.getcwd() + os.sep)}:{line}" for file, line in files if is_application(file)), None
    )


def raised_at(error: BaseException) -> str | None:
    """Returns the application's innermost line in the traceback of an exception, or of the one that caused it."""
    own = location(reversed(list(traceback.walk_tb(error.__traceback__))))
    cause = error.__cause__
    return (cause and location(reversed(list(traceback.walk_tb(cause.__traceback__))))) or own
