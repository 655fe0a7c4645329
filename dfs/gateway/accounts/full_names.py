"""People's full names, in any script: `full-names/UID` has one as a string.

A full name is only shown. It need not be unique, and nothing finds an account by it.
"""

import re
import unicodedata

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.documents import Documents
from dfs.runtime import Env

LETTERS_MAX = 100
# Joiners are allowed: Persian and Indic names need them.
_FORBIDDEN = re.compile("[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")
_FILLERS = "\u115f\u1160\u3164\uffa0"  # letters of Hangul that show nothing


class FullNames:
    """The full names of all accounts."""

    def __init__(self, env: Env, client: Client) -> None:
        self._documents = Documents(env, client, str, "full-names")

    async def of(self, uid: int) -> str:
        """Returns "" if the person has none."""
        return await self._documents.read(str(uid)) or ""

    def checked(self, text: str) -> str:
        """Return a name as it would be stored. Raises Failure."""
        name = unicodedata.normalize("NFC", " ".join(text.split()))
        if not name:
            return ""
        is_visible = any(one.isalnum() and one not in _FILLERS for one in name)
        if len(name) > LETTERS_MAX or _FORBIDDEN.search(name) or not is_visible:
            rule = f"use up to {LETTERS_MAX} characters, with letters and no control characters"
            raise Failure(Code.CONFIG, f"that cannot be a full name: {rule}")
        return name

    async def set(self, uid: int, text: str) -> None:
        """An empty text removes the name. Raises Failure."""
        name = self.checked(text)
        if name == await self.of(uid):
            return
        if name:
            await self._documents.put(str(uid), lambda _: name)
        else:
            await self._documents.remove(str(uid))
