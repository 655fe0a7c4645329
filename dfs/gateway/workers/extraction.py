"""The worker that reads documents: PDF, HTML, mail, and through `office` the others.

It writes the JSON of a list of `Block`s. A document that is damaged halfway gives what came before.
"""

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
from collections.abc import Callable, Iterator
from contextlib import suppress
from email.message import EmailMessage
from html.parser import HTMLParser
from typing import Any

import msgspec
import webencodings

from dfs.gateway.workers.blocks import COLUMNS_MAX, Block
from dfs.gateway.workers.blocks import LETTERS_MAX as LETTERS_MAX
from dfs.gateway.workers.confinement import LIMITS, NO_SECCOMP, confine
from dfs.gateway.workers.plain_text import decoded, encoding_of

DOCUMENT_MAX_BYTES = 64 << 20
OUTPUT_MAX_BYTES = 12 << 20
MEMORY_BYTES = 384 << 20
_OFFICE_SIGNATURES = (b"PK", b"\xd0\xcf\x11\xe0", b"{\\rtf")


def format_of(name: bytes) -> str:
    """Return the key of `READERS` that a file's name stands for; "" for none."""
    ending = name.rpartition(b".")[2].lower().decode("latin-1") if b"." in name else ""
    return next((key for key, (endings, _) in READERS.items() if ending in endings.split()), "")


def blocks_of(output: bytes) -> list[Block]:
    """Return what a worker has written, which is not trusted; nothing if it has failed."""
    try:
        return msgspec.json.decode(output, type=list[Block])
    except msgspec.DecodeError, UnicodeDecodeError:
        return []


def preload() -> None:
    """Load what the parsers would load on demand."""
    import chardet.pipeline
    import pypdf

    importlib.import_module("dfs.gateway.workers.office")
    importlib.import_module("dfs.gateway.workers.outlook")
    for package in (encodings, email, pypdf, chardet.pipeline):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            with suppress(ImportError):  # those of other systems, and optional ones
                importlib.import_module(module.name)
    for codec in pkgutil.iter_modules(encodings.__path__):
        with suppress(LookupError):
            codecs.lookup(codec.name)  # those of East Asia load their tables only now
    # chardet reads each model at its first use, and a varied text needs other ones than a word.
    letters = "абвгдеиклмнопрст"
    varied = " ".join(first + second for first in letters for second in letters)
    for sample, encoding in ((varied, "cp1251"), ("Łódź", "cp1250"), ("東京", "cp932")):
        decoded(sample.encode(encoding))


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


def _office(data: bytes) -> Iterator[Block]:
    """Many programs export HTML or plain text under the name of an office file."""
    from dfs.gateway.workers import office  # only workers load anydoc

    start = data.removeprefix(codecs.BOM_UTF8).lstrip()
    if start.startswith(_OFFICE_SIGNATURES):
        return office.read(start)
    text = decoded(data) or ""
    return _paragraphs(text) if text.lstrip().startswith("<") else _plain(text)


def _plain(text: str) -> Iterator[Block]:
    return (Block("p", [paragraph]) for paragraph in re.split(r"\r?\n\r?\n", text))


def _pdf(data: bytes) -> Iterator[Block]:
    import pypdf

    for page in pypdf.PdfReader(io.BytesIO(data)).pages:
        with suppress(Exception):  # a damaged page must not hide the following ones
            yield Block("p", [page.extract_text()])
        with suppress(Exception):
            for annotation in page.annotations or ():
                yield from _annotation(annotation.get_object())


def _annotation(annotation: Any) -> Iterator[Block]:
    """Yield a comment, or what is entered in a form's field."""
    from pypdf.generic import TextStringObject

    is_field = annotation.get("/Subtype") == "/Widget"
    value = annotation.get_inherited("/V") if is_field else annotation.get("/Contents")
    value = value.get_object() if value else None
    for one in value if isinstance(value, list) else [value]:
        if isinstance(one, TextStringObject):
            yield Block("p", [str(one)])


class _Html(HTMLParser):
    """Collects the text that a browser would show."""

    _INLINE = re.compile(
        "a|abbr|b|bdi|bdo|big|cite|code|data|dfn|em|font|i|ins|kbd|mark|nobr|rb|ruby|s|samp|small"
        "|span|strong|sub|sup|time|tt|u|var|wbr|rt|rp"
    )
    _HIDDEN = ("script", "style", "rt", "rp")

    def __init__(self) -> None:
        super().__init__()
        self.texts, self._is_hidden = list[str](), False

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._is_hidden = tag in self._HIDDEN
        self.texts.append("" if self._INLINE.fullmatch(tag) else "\n")
        attributes = dict(attrs)
        if tag == "input" and attributes.get("type", "text") == "text":
            self.texts.append(f"{attributes.get('value') or ''}\n")

    def handle_endtag(self, tag: str) -> None:
        self.handle_starttag(tag, [])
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
    data = data.removeprefix(codecs.BOM_UTF8)
    return _message(email.message_from_bytes(data, policy=email.policy.default))


def _outlook(data: bytes) -> Iterator[Block]:
    """Other programs use the same ending for plain text."""
    from dfs.gateway.workers import outlook

    if data.startswith(outlook.MAGIC):
        return _message(outlook.as_mail(data))
    return _plain(decoded(data) or "")


def _message(message: EmailMessage) -> Iterator[Block]:
    raw_headers = {name.title(): value for name, value in message.raw_items()}
    yield Block("h2", [_header_text(raw_headers.get("Subject", ""))])
    for name in ("From", "To", "Cc"):
        if name in raw_headers:
            yield Block("p", [f"{name}: {_header_text(raw_headers[name])}"])
    yield from _mail_part(message)


def _header_text(raw: str) -> str:
    """Old mail has unmarked 8-bit headers, and addresses that a strict parser refuses."""
    text = decoded(raw.encode(errors="surrogateescape")) or ""
    return str(email.policy.default.header_fetch_parse("Subject", text))


def _mail_part(part: Any) -> Iterator[Block]:
    kind = part.get_content_type()
    name = part.get_filename() or ""
    yield Block("h2", [name])
    if not part.is_multipart():
        with suppress(Exception):  # a damaged attachment must not hide the following ones
            yield from _mail_contents(part, name)
    elif kind == "multipart/alternative":  # the plain one often says only "see the HTML"
        shown = set[str]()
        for alternative in part.get_payload():
            blocks = list(_mail_part(alternative))
            yield from (block for block in blocks if not shown.issuperset(block.words))
            shown.update(word for block in blocks for word in block.words)
    else:
        for inner in part.get_payload():
            yield from _message(inner) if kind == "message/rfc822" else _mail_part(inner)


def _mail_contents(part: Any, name: str) -> Iterator[Block]:
    data = part.get_payload(decode=True)
    format = format_of(name.encode(errors="replace"))
    if part.get_content_type() == "text/html":
        yield from _paragraphs(_mail_text(data, part.get_content_charset("")))
    elif format or part.get_content_type() == "application/pdf":
        yield from READERS[format or "pdf"][1](data)
    elif part.get_content_maintype() not in ("image", "audio", "video"):
        yield from _plain(_mail_text(data, part.get_content_charset("")))


def _mail_text(data: bytes, label: str) -> str:
    """Decode a part by its label. Mailers also label any text as ASCII, and UTF-8 as Latin-1."""
    known = webencodings.lookup(label)  # it knows which larger set programs mean by a name
    codec = known.codec_info.name if known and known.name != "replacement" else label
    is_trusted = label not in ("", "us-ascii") and (data.isascii() or encoding_of(data) != "utf-8")
    with suppress(LookupError, ValueError):
        if is_trusted:
            return data.decode(codec)
    return decoded(data) or ""


READERS: dict[str, tuple[str, Callable[[bytes], Iterator[Block]]]] = {
    "word": ("docx docm dotx dotm doc rtf pptx pptm ppsx potx ppt pps epub", _office),
    "excel": ("xlsx xlsm xltx xltm xls", _office),
    "open-document": ("odt ods odp odg ott ots otp", _office),
    "pdf": ("pdf", _pdf),
    "html": ("html htm xhtml", _html),
    "mail": ("eml mht mhtml", _mail),
    "outlook": ("msg", _outlook),
}
