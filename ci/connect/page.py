"""Reads docs/develop/connect.md for ci/connect/run.

page.py check             Fails unless each snippet is an excerpt of the example that its section links to.
page.py files             Copies the files that the page's commands read from the reference cluster.
page.py commands SECTION  Prints the section's `sh` block, with the hosts of the reference cluster.
"""

import json
import os
import re
import shutil
import sys
import textwrap
from pathlib import Path
from typing import Any

PAGE = Path(__file__).resolve().parents[2] / "docs/develop/connect.md"
BLOCK = re.compile(r"^```(\w*)\n(.*?)\n```$", re.MULTILINE | re.DOTALL)
EXAMPLE_LINK = re.compile(r"\]\((\.\./\.\./examples/connect/\w+)")
SOURCE_SUFFIXES = {".go", ".java", ".mod", ".properties", ".py"}


def read_sections() -> dict[str, str]:
    sections = PAGE.read_text(encoding="utf-8").split("\n## ")
    return {section.splitlines()[0]: section for section in sections}


def find_sources(section: str) -> list[Path]:
    sources = []
    for link in EXAMPLE_LINK.findall(section):
        example = PAGE.parent / link
        for path in example.rglob("*"):
            if path.suffix in SOURCE_SUFFIXES and not path.is_relative_to(example / "target"):
                sources.append(path)
    return sources


def is_excerpt(snippet: str, source: Path) -> bool:
    """Returns true if the snippet equals consecutive lines of the source, apart from their common indentation."""
    lines = source.read_text(encoding="utf-8").splitlines()
    length = len(snippet.splitlines())
    excerpts = ("\n".join(lines[start : start + length]) for start in range(len(lines)))
    return snippet in map(textwrap.dedent, excerpts)


def check_snippets() -> None:
    for title, section in read_sections().items():
        sources = find_sources(section)
        snippets = [code for language, code in BLOCK.findall(section) if language not in ("sh", "text")]
        if sources and not snippets:
            sys.exit(f'FAILED: the section "{title}" of {PAGE.name} has no snippet')
        for snippet in snippets:
            if not any(is_excerpt(snippet, source) for source in sources):
                sys.exit(f'FAILED: a snippet in the section "{title}" of {PAGE.name} is not in its example:\n{snippet}')


def read_cluster() -> Any:
    return json.loads(Path(os.environ["HOTFIRE_REFERENCE"]).read_bytes())


def copy_files() -> None:
    cluster = read_cluster()
    shop = next(team for team in cluster["teams"] if team["name"] == "shop")
    shutil.copy(cluster["caFile"], "ca.pem")
    shutil.copy(shop["application"]["secretFile"], "app.key")


def print_commands(title: str) -> None:
    [commands] = [code for language, code in BLOCK.findall(read_sections()[title]) if language == "sh"]
    for number, node in enumerate(read_cluster()["nodes"], start=1):
        commands = commands.replace(f"mq{number}.example", node["host"])
    print(commands)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["check"]:
            check_snippets()
        case ["files"]:
            copy_files()
        case ["commands", title]:
            print_commands(title)
        case _:
            sys.exit(__doc__)
