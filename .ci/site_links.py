"""An mdBook preprocessor for the manual's links to other files of the repository, which the site does not contain.

With REPOSITORY_URL set, such as to https://github.com/OWNER/anthill/blob/main, they lead there. Otherwise they are replaced by their paths.
"""

import json
import os
import posixpath
import re
import sys
from typing import Any

LINK = re.compile(r"\[([^\[\]]*)\]\((\.\./[^)\s]*)\)")


def rewrite(chapter: dict[str, Any]) -> None:
    folder = posixpath.dirname(f"docs/{chapter['source_path']}")
    repository = os.environ.get("REPOSITORY_URL", "").rstrip("/")

    def replace(link: re.Match[str]) -> str:
        text = link[1]
        path = posixpath.normpath(posixpath.join(folder, link[2]))
        if path.startswith("docs/"):
            return link[0]
        if repository:
            return f"[{text}]({repository}/{path})"
        return f"`{path}`" if text.strip("`") in path else f"{text} (`{path}`)"

    chapter["content"] = LINK.sub(replace, chapter["content"])


def main() -> None:
    # mdBook first asks whether a renderer is supported.
    if sys.argv[1:]:
        return
    _, book = json.load(sys.stdin)
    for item in book["items"]:
        if "Chapter" in item:
            rewrite(item["Chapter"])
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
