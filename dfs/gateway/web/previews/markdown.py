"""Turns Markdown into a tree of harmless elements.

HTML in the text stays text. A picture becomes a link, so that a preview contacts no other site.
As on GitHub, a bare address is a link, and `[ ]` or `[x]` at the start of an item is a checkbox.

A short text can swell to gigabytes, by references and by tables. So gateways run this as a worker
(`dfs.gateway.workers.pool`), with limits on memory, time and output.
"""

import re
import resource
import sys
from collections.abc import Iterator, Sequence
from itertools import islice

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
_BARE_ADDRESS = re.compile(
    r"(?<![\w.+@/-])(?:(?:https?://|(?P<host>www\.))\w[^\s<>]*"
    r"|(?P<mail>[\w.+-]{1,64}@[\w-]+(?:\.[\w-]+)+))",
    re.IGNORECASE,
)
_PUNCTUATION = ".,:;!?'\"]\u201c\u201d\u00bb"
_CHECKBOX = re.compile(r"\[[ xX]\](?= |$)")


class Element(Struct, omit_defaults=True):
    """An element with `children` or with `text`. Plain text has the tag `span`.

    A checkbox has the tag `input`, and the text `[ ]` or `[x]`.
    """

    tag: str
    href: str | None = None
    children: list[Element] | None = None
    text: str | None = None


class Document(Struct):
    """The elements of a text."""

    nodes: list[Element]


def preload() -> None:
    """Load what the parser would load on demand."""
    elements_of(decoded("[a](http://ü)".encode()) or "")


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
    shown = (token for token in _flattened(parser.parse(text)) if not token.hidden)
    return _tree(list(islice(_with_links(shown), ELEMENTS_MAX)))


def _flattened(blocks: Sequence[Token]) -> Iterator[Token]:
    for index, block in enumerate(blocks):
        first, *rest = block.children or [block]
        begins_item = index >= 2 and blocks[index - 2].type == "list_item_open"
        if begins_item and first.type == "text" and (box := _CHECKBOX.match(block.content)):
            yield Token("checkbox", "input", 0, content=box[0].lower())
            first = _text(first.content.removeprefix(box[0]))
        yield from (first, *rest)


def _with_links(tokens: Iterator[Token]) -> Iterator[Token]:
    open_links = 0
    for token in tokens:
        open_links += token.nesting if token.tag == "a" else 0
        yield from _linked(token.content) if token.type == "text" and not open_links else [token]


def _linked(text: str) -> Iterator[Token]:
    done = 0
    for found in _BARE_ADDRESS.finditer(text):
        # A closing parenthesis belongs to the address only if that has opened one.
        address = found[0].rstrip(_PUNCTUATION if "(" in found[0] else f"{_PUNCTUATION})")
        scheme = "mailto:" if found["mail"] else "https://" if found["host"] else ""
        yield _text(text[done : found.start()])
        yield Token("link_open", "a", 1, attrs={"href": scheme + address})
        yield _text(address)
        yield Token("link_close", "a", -1)
        done = found.start() + len(address)
    yield _text(text[done:])


def _text(content: str) -> Token:
    return Token("text", "", 0, content=content)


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
        case "code_inline" | "checkbox":
            return Element(token.tag, text=token.content)
        case "hr" | "hardbreak":
            return Element(token.tag, children=[])
        case "image":
            label = Element("span", text=token.content or "picture")
            return _element("a", token.attrs.get("src"), [label])
    return Element("span", text="\n" if token.type == "softbreak" else token.content)
