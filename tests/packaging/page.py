"""The commands of docs/operate/install.md: blocks marked `sh on all` or `sh on N`, in order."""

import re
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs/operate/install.md"
LARGE_MACHINES = PAGE.with_name("hardware.md")
SHARDS = PAGE.with_name("shards.md")
_BLOCK = re.compile(r"^```sh on (all|\d)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Block:
    """What is typed on some machines."""

    machines: tuple[int, ...]
    text: str


def blocks(page: Path = PAGE) -> list[Block]:
    found = _BLOCK.findall(page.read_text(encoding="utf-8"))
    return [Block((1, 2, 3) if on == "all" else (int(on),), text) for on, text in found]
