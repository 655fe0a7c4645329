"""The worker that reads documents: PDF, Office Open XML, OpenDocument, HTML and mail.

It writes the JSON of a list of `Block`s. A document that is damaged halfway gives what came before.
"""

from __future__ import annotations

import codecs
import email
import email.policy
import encodings
import importlib
import io
import pkgutil
import re
import resource
import sys
import zipfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from html.parser import HTMLParser
from typing import IO, NamedTuple
from xml.etree.ElementTree import Element, iterparse

import msgspec

from dfs.gateway.workers.confinement import LIMITS, NO_SECCOMP, confine
from dfs.gateway.workers.plain_text import decoded

DOCUMENT_MAX_BYTES = 64 << 20
OUTPUT_MAX_BYTES = 12 << 20
LETTERS_MAX = 1 << 20  # of one document; the rest is left out
MEMORY_BYTES = 384 << 20
COLUMNS_MAX = 256


class Block(NamedTuple):
    """A heading (`h2`), a paragraph (`p`), or a table's row (`tr`) with a text for each cell."""

    tag: str
    texts: list[str]


def format_of(name: bytes) -> str:
    """Return the key of `READERS` that a file's name stands for; "" for none."""
    ending = name.rpartition(b".")[2].lower().decode("latin-1")
    return next((key for key, (endings, _) in READERS.items() if ending in endings.split()), "")


def blocks_of(output: bytes) -> list[Block]:
    """Return what a worker has written, which is not trusted; nothing if it has failed."""
    try:
        return msgspec.json.decode(output, type=list[Block])
    except (msgspec.DecodeError, UnicodeDecodeError):
        return []


def preload() -> None:
    """Load what the parsers would load on demand."""
    import pypdf

    for package in (encodings, email, pypdf):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            with suppress(ImportError):  # those of other systems, and optional ones
                importlib.import_module(module.name)
    for codec in pkgutil.iter_modules(encodings.__path__):
        with suppress(LookupError):
            codecs.lookup(codec.name)  # those of East Asia load their tables only now


def main(format: str) -> None:
    """Read a document, and write its blocks."""
    data, blocks, left = sys.stdin.buffer.read(), list[Block](), LETTERS_MAX
    try:
        confine(LIMITS | {resource.RLIMIT_AS: MEMORY_BYTES})
    except OSError:
        sys.stdout.buffer.write(NO_SECCOMP)
        return
    with suppress(Exception):  # parsers raise all kinds for a damaged document
        for tag, texts in READERS[format][1](data):
            kept = list[str]()
            for text in texts[:COLUMNS_MAX]:
                kept.append(text[: max(0, left)].encode(errors="replace").decode().strip())
                left -= len(kept[-1])
            if any(kept):
                blocks.append(Block(tag, kept))
                left -= len(kept) + 1
            if left <= 0:
                break
    sys.stdout.buffer.write(msgspec.json.encode(blocks))


# -- XML in a zip


def _name(element: Element) -> str:
    return element.tag.rpartition("}")[2]


def _outermost(part: IO[bytes], *names: str) -> Iterator[Element]:
    """Yield the elements with these names that are in no other one, and free each afterwards."""
    depth = 0
    for event, element in iterparse(part, ("start", "end")):
        if _name(element) in names:
            depth += 1 if event == "start" else -1
            if not depth:
                yield element
                element.clear()


def _parts(archive: zipfile.ZipFile, *patterns: str) -> Iterator[IO[bytes]]:
    """Yield the parts of one pattern after the other, with slide2 before slide10."""
    for pattern in patterns:
        names = [name for name in archive.namelist() if re.fullmatch(pattern, name)]
        for name in sorted(names, key=lambda name: (len(name), name)):
            with archive.open(name) as part:
                yield part


def _runs(element: Element) -> str:
    """The text of Office Open XML, which splits words into runs. Deleted text has another name."""
    gaps = ("tab", "br", "p")
    found = ((_name(one), one.text or "") for one in element.iter())
    return "".join(text if name == "t" else " " * (name in gaps) for name, text in found)


def _word(data: bytes) -> Iterator[Block]:
    """Also PowerPoint, whose paragraphs and tables have the same names."""
    others = r"word/(header|footer|footnotes|endnotes|comments)\d*\.xml"
    slides = r"ppt/slides/slide\d+\.xml", r"ppt/notesSlides/notesSlide\d+\.xml"
    for part in _parts(
        zipfile.ZipFile(io.BytesIO(data)), r"word/document\d*\.xml", others, *slides
    ):
        for element in _outermost(part, "p", "tr"):
            if _name(element) == "tr":
                yield Block("tr", [_runs(cell) for cell in element if _name(cell) == "tc"])
            else:
                styles = (one.attrib.values() for one in element.iterfind("{*}pPr/{*}pStyle"))
                is_heading = any(re.match("Heading|Title", "".join(one)) for one in styles)
                yield Block("h2" if is_heading else "p", [_runs(element)])


def _excel(data: bytes) -> Iterator[Block]:
    archive = zipfile.ZipFile(io.BytesIO(data))
    shared = _parts(archive, r"xl/sharedStrings\.xml")
    strings = [_runs(one) for part in shared for one in _outermost(part, "si")]
    for number, part in enumerate(_parts(archive, r"xl/worksheets/sheet\d+\.xml"), 1):
        yield Block("h2", [f"Sheet {number}"] * (number > 1))
        for row in _outermost(part, "row"):
            cells = list[str]()
            for cell in row:
                cells += [""] * (min(_column(cell.get("r", "")), COLUMNS_MAX) - 1 - len(cells))
                value = cell.findtext("{*}v") or ""
                cells.append(strings[int(value)] if cell.get("t") == "s" else value or _runs(cell))
            yield Block("tr", cells)


def _column(reference: str) -> int:
    """Return 28 for AB7."""
    letters = reversed(reference.rstrip("0123456789")[:3])
    return sum((ord(letter) - 64) * 26**place for place, letter in enumerate(letters))


def _spans(element: Element) -> str:
    gap = " " * (_name(element) in ("s", "tab", "line-break", "p", "h"))
    return gap + (element.text or "") + "".join(_spans(one) + (one.tail or "") for one in element)


def _open_document(data: bytes) -> Iterator[Block]:
    for part in _parts(zipfile.ZipFile(io.BytesIO(data)), r"content\.xml"):
        for element in _outermost(part, "p", "h", "table-row", "tracked-changes"):
            if _name(element) == "table-row":
                yield Block("tr", _cells(element))
            elif _name(element) != "tracked-changes":  # they have what was deleted
                yield Block("h2" if _name(element) == "h" else "p", [_spans(element)])


def _cells(row: Iterable[Element]) -> list[str]:
    cells = list[str]()
    for cell in row:
        repeated = (count for name, count in cell.items() if name.endswith("columns-repeated"))
        cells += [_spans(cell)] * min(int(next(repeated, 1)), COLUMNS_MAX - len(cells))
    while cells and not cells[-1]:
        cells.pop()
    return cells


# -- other formats


def _pdf(data: bytes) -> Iterator[Block]:
    import pypdf

    for page in pypdf.PdfReader(io.BytesIO(data)).pages:
        yield Block("p", [page.extract_text()])


class _Html(HTMLParser):
    """Collects the text that a browser would show."""

    _INLINE = "a abbr b code em font i mark s small span strong sub sup u".split()  # noqa: SIM905

    def __init__(self) -> None:
        super().__init__()
        self.texts, self._is_hidden = list[str](), False

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self._is_hidden = tag in ("script", "style")
        self.texts.append("" if tag in self._INLINE else "\n")

    def handle_endtag(self, tag: str) -> None:
        self.handle_starttag(tag, ())
        self._is_hidden = False

    def handle_data(self, data: str) -> None:
        self.texts.append("" if self._is_hidden else data)


def _paragraphs(html: str) -> Iterator[Block]:
    parser = _Html()
    parser.feed(html)
    parser.close()
    return (Block("p", [line]) for line in "".join(parser.texts).splitlines())


def _html(data: bytes) -> Iterator[Block]:
    return _paragraphs(decoded(data) or "")


def _mail(data: bytes) -> Iterator[Block]:
    message = email.message_from_bytes(data, policy=email.policy.default)
    yield Block("h2", [str(message["subject"] or "")])
    for header in ("From", "To", "Cc"):
        yield Block("p", [f"{header}: {message[header]}"] * (header in message))
    if (body := message.get_body(("plain", "html"))) is not None:
        text = body.get_content()
        is_html = body.get_content_subtype() == "html"
        yield from (
            _paragraphs(text) if is_html else (Block("p", [one]) for one in text.split("\n\n"))
        )
    yield from (Block("p", [one.get_filename() or ""]) for one in message.iter_attachments())


READERS: dict[str, tuple[str, Callable[[bytes], Iterator[Block]]]] = {
    "word": ("docx docm dotx pptx pptm ppsx", _word),
    "excel": ("xlsx xlsm xltx", _excel),
    "open-document": ("odt ods odp odg ott ots otp", _open_document),
    "pdf": ("pdf", _pdf),
    "html": ("html htm xhtml", _html),
    "mail": ("eml", _mail),
}
