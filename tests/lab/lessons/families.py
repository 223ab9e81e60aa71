"""Families of naming tasks, each with a house convention that only its check knows."""

import itertools
import random
import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Family:
    """Tasks that turn two words into a name."""

    kind: str
    request: str
    label: str
    # First words of development tasks, first words of final tasks, second words.
    words: tuple[str, str, str]
    convention: str
    # A pattern that a name must match, and the message if it does not.
    rules: tuple[tuple[str, str], ...]
    # Rules of other conventions, as an outdated handbook would have them.
    misleading: tuple[str, ...]


FAMILIES = (
    Family(
        "variables",
        "Name the environment variable for",
        "Variable",
        (
            "cache mail queue proxy server client log file data user test build",
            "backup session worker image search report event job index token api db ui web",
            "size port host path name limit level mode key type count time url id",
        ),
        "APP_{A}_{B}",
        (
            ("APP_.*", "variables must start with APP_"),
            ("[A-Z_]+", "variables must be upper case with underscores"),
        ),
        (
            "environment variables must start with MY_, and the example is MY_POOL_SIZE.",
            "variables must end with _ENV, and the example is DISK_QUOTA_ENV.",
        ),
    ),
    Family(
        "branches",
        "Name the git branch for",
        "Branch",
        (
            "add fix update remove test move improve hide check clean sort split",
            "create delete rename merge show enable drop copy change extend use reset tidy sync",
            "search menu banner login cart icons forms tables links cache alerts maps charts filters",
        ),
        "dev/{a}-{b}",
        (
            ("dev/.*", "branches must start with dev/"),
            ("dev/[a-z]+(-[a-z]+)+", "branches must join words with hyphens"),
        ),
        (
            "all git branches must start with feature/; the example is feature/edit-page.",
            "branches must join words with underscores; the example is load_images.",
        ),
    ),
    Family(
        "logins",
        "Write the login for",
        "Login",
        (
            "Tom Alice Mary Paul Anna John Sarah David Emma Mark Laura Peter",
            "James Linda Robert Helen Daniel Julia Eric Nancy Simon Karen Adam Lisa Henry Maria",
            "Baker Smith Jones King Brown Miller Green Hill Wood Young Clark Hall Cook White",
        ),
        "{b}.{a}",
        (
            ("{b}.*", "logins must start with the last name"),
            (r"{b}\.{a}", "logins must be the last name, a dot and the first name"),
        ),
        (
            'logins must start with the first name, and the example is "susan_reed".',
            'logins start with an initial. An example for "Kevin Ford" would be "kford".',
        ),
    ),
)


@dataclass(frozen=True)
class Task:
    """One request of a family."""

    family: Family
    first: str
    second: str

    @property
    def text(self) -> str:
        """The request, which does not state the convention."""
        return f'{self.family.request} "{self.first} {self.second}"'

    def check(self, answer: str) -> str | None:
        """Returns the first broken rule and the expected name, or None for a pass."""
        a, b = self.first.lower(), self.second.lower()
        expected = self.family.convention.format(a=a, b=b, A=a.upper(), B=b.upper())
        if answer == expected:
            return None
        for pattern, message in self.family.rules:
            if not re.fullmatch(pattern.format(a=a, b=b), answer, re.IGNORECASE):
                return f"{message}; expected {expected}"
        return f"expected {expected}"


def tasks(family: Family, is_final: bool, seed: int) -> list[Task]:
    """Returns the final or the development tasks, each once, in a seeded order."""
    firsts, seconds = family.words[is_final].split(), family.words[2].split()
    pairs = list(itertools.product(firsts, seconds))
    random.Random(f"{seed} {family.kind}").shuffle(pairs)
    return [Task(family, *pair) for pair in pairs]
