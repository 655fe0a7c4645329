"""Turns Markdown into a tree of harmless elements.

HTML in the text stays text. A picture becomes a link, so that a preview contacts no other site.

A short text can swell to gigabytes, by references and by tables. So gateways run this as a worker
(`dfs.gateway.workers.pool`), with limits on memory, time and output.
"""

from __future__ import annotations

import re
import resource
import sys
from collections.abc import Sequence

from markdown_it import MarkdownIt
from markdown_it.token import Token
from msgspec import Struct, json

from dfs.gateway.workers.confinement import LIMITS, NO_SECCOMP, confine
from dfs.gateway.workers.plain_text import decoded

MEMORY_BYTES = 256 << 20
DEPTH_MAX = 40
ELEMENTS_MAX = 100_000
TAGS = frozenset(
    {"p", "h1", "h2", "h3", "h4", "h5", "h6", "ul", "ol", "li", "blockquote", "em", "strong", "s"}
    | {"a", "table", "thead", "tbody", "tr", "th", "td"}
)
_ADDRESS = re.compile(r"https?://|mailto:", re.IGNORECASE)


class Element(Struct, omit_defaults=True):
    """An element with `children` or with `text`. Plain text has the tag `span`."""

    tag: str
    href: str | None = None
    children: list[Element] | None = None
    text: str | None = None


class Document(Struct):
    """The elements of a text."""

    nodes: list[Element]


def preload() -> None:
    """Load what the parser would load on demand."""
    elements_of("[a](http://ü)")


def main() -> None:
    """Read a text, and write its document as JSON."""
    preload()
    data = decoded(sys.stdin.buffer.read()) or ""
    try:
        confine(LIMITS | {resource.RLIMIT_AS: MEMORY_BYTES})
    except OSError:
        sys.stdout.buffer.write(NO_SECCOMP)
        return
    sys.stdout.buffer.write(json.encode(Document(elements_of(data))))


def elements_of(text: str) -> list[Element]:
    """Return the elements of a text."""
    parser = MarkdownIt("commonmark", {"html": False}).enable(["table", "strikethrough"])
    tokens = [one for block in parser.parse(text) for one in block.children or [block]]
    return _tree([token for token in tokens if not token.hidden][:ELEMENTS_MAX])


def _tree(tokens: Sequence[Token]) -> list[Element]:
    levels: list[list[Element]] = [[]]
    for token in tokens:
        if token.nesting < 0:
            levels.pop()
        elif not token.nesting:
            levels[-1].append(_leaf(token))
        elif len(levels) > DEPTH_MAX:
            levels.append(levels[-1])
        else:
            children: list[Element] = []
            levels[-1].append(_element(token.tag, token.attrs.get("href"), children))
            levels.append(children)
    return levels[0]


def _element(tag: str, address: object, children: list[Element]) -> Element:
    if tag != "a":
        return Element(tag if tag in TAGS else "span", children=children)
    href = address if isinstance(address, str) and _ADDRESS.match(address) else None
    return Element("a" if href else "span", href, children)


def _leaf(token: Token) -> Element:
    match token.type:
        case "fence" | "code_block":
            return Element("pre", children=[Element("code", text=token.content)])
        case "code_inline":
            return Element("code", text=token.content)
        case "hr" | "hardbreak":
            return Element(token.tag, children=[])
        case "image":
            label = Element("span", text=token.content or "picture")
            return _element("a", token.attrs.get("src"), [label])
    return Element("span", text="\n" if token.type == "softbreak" else token.content)
