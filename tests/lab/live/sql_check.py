"""A role's check for SQL that knows no answers. It reads `database.sqlite` beside it."""

import difflib
import json
import re
import sqlite3
import sys
from pathlib import Path
from typing import Any

STEPS_MAX = 50_000_000


def statement(answer: str) -> str:
    """Returns the first statement of an answer, without a code fence."""
    return " ".join(re.sub(r"```\w*", "", answer).split()).split(";")[0]


class Database:
    """A read-only database."""

    def __init__(self, path: Path) -> None:
        self.link = sqlite3.connect(f"file:{path}?mode=ro&immutable=1", uri=True)
        names = self.link.execute("select name from sqlite_master").fetchall()
        describe = "select name from pragma_table_info(?)"
        self.tables: dict[str, list[str]] = {
            table: [row[0] for row in self.link.execute(describe, [table])]
            for (table,) in names
        }
        self.link.set_progress_handler(lambda: 1, STEPS_MAX)

    def rows(self, query: str) -> set[Any]:
        return set(self.link.execute(query))

    def values(self, tables: list[str]) -> set[tuple[str, str]]:
        """Returns each column of these tables with each of its values."""
        return {
            (column, str(value))
            for table in tables
            for column in self.tables[table]
            for (value,) in self.rows(f"select {column} from {table}")
        }

    def objection(self, query: str) -> str | None:
        """Rejects a query that fails, looks for a value that is never there, or finds nothing."""
        named = re.findall(r"(?:from|join) `?(\w+)", query.lower())
        tables = [table for table in self.tables if table in named]
        try:
            found = self.rows(query)
        except (sqlite3.Error, sqlite3.Warning) as error:
            columns = (f"{name} has {', '.join(self.tables[name])}" for name in tables)
            return f"{error}. Use only these: {'; '.join(columns)}."
        stored = self.values(list(self.tables))
        for column, value in re.findall(r"(\w+)`? = '([^']*)'", query):
            if (column, value) in stored:
                continue
            near = self.values(tables)
            texts = sorted({text for _, text in near})
            for text in difflib.get_close_matches(value.lower(), texts, 1, 0.75):
                holders = [name for name, held in sorted(near) if held == text]
                holder = column if column in holders else holders[0]
                return f"Replace {column} = '{value}' with {holder} = '{text}'."
            return f"No row has {column} = '{value}'. Remove that condition."
        return None if found - {(None,)} else "The query found nothing."


if __name__ == "__main__":
    database = Database(Path(__file__).with_name("database.sqlite"))
    if objection := database.objection(statement(json.load(sys.stdin)["work"])):
        print(objection)
        sys.exit(1)
