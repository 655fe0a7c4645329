"""What every reader of documents yields, and how much of it counts."""

import re
from typing import NamedTuple

LETTERS_MAX = 1 << 20  # of one document; the rest is left out
COLUMNS_MAX = 256


class Block(NamedTuple):
    """A heading (`h2`), a paragraph (`p`), or a table's row (`tr`) with a text for each cell."""

    tag: str
    texts: list[str]

    @property
    def words(self) -> list[str]:
        return re.findall(r"\w+", " ".join(self.texts))
