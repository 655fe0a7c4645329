"""Reads office documents with anydoc: Word, PowerPoint, OpenDocument, RTF, EPUB and old Excel.

It runs only in a confined worker. anydoc holds a whole document in memory, at about fifty times the
size of its XML, and it leaves out page headers and comments. So `office_xml` streams the text of
packages that are large or damaged, and adds what anydoc has left out.
"""

import io
import re
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import suppress

import anydoc

from dfs.gateway.workers import office_xml, workbook
from dfs.gateway.workers.blocks import Block

XML_MAX_BYTES = 3 << 20  # of a package that anydoc reads
UNPACKED_MAX_BYTES = 32 << 20
_RTF_MARGIN = re.compile(rb"\{\\(?:header|footer)[lrf]?\b")  # without this word, it is plain text


def read(data: bytes) -> Iterator[Block]:
    """Read a document of any of these formats, whatever its name says."""
    if not data.startswith(b"PK"):
        is_rtf = data.startswith(b"{")
        yield from _converted(_RTF_MARGIN.sub(b"{", data) if is_rtf else data)
        return
    archive = zipfile.ZipFile(io.BytesIO(data))
    shown = set[str]()
    if workbook.is_workbook(archive):
        yield from workbook.read(archive)
    elif _suits_anydoc(archive):
        with suppress(anydoc.ConvertError):
            for block in _converted(data):
                shown.update(block.words)
                yield block
    for block in office_xml.paragraphs(archive, office_xml.BODY):
        if not (shown and shown.issuperset(block.words)):
            yield block
    yield from office_xml.paragraphs(archive, office_xml.MARGINS)


def _suits_anydoc(archive: zipfile.ZipFile) -> bool:
    parts = archive.infolist()
    xml_bytes = sum(part.file_size for part in parts if part.filename.endswith("ml"))
    if xml_bytes > XML_MAX_BYTES or sum(part.file_size for part in parts) > UNPACKED_MAX_BYTES:
        return False
    # In OpenDocument it joins a comment to the next word, and expands repeated cells in memory.
    content = archive.read("content.xml") if "content.xml" in archive.namelist() else b""
    return b":annotation" not in content and b":spreadsheet" not in content


def _converted(data: bytes) -> Iterator[Block]:
    document = anydoc.to_document(data)
    yield from _flattened(document.blocks)
    for note in document.notes:
        yield from _flattened(note.blocks)


def _flattened(blocks: Iterable[anydoc.Block]) -> Iterator[Block]:
    for block in blocks:
        if block.table is not None:
            for row in block.table.grid:
                yield Block("tr", [_cell_text(slot.cell) for slot in row])
        elif block.list is not None:
            for item in block.list.items:
                yield from _flattened(item.blocks)
        elif block.blocks is not None:
            yield from _flattened(block.blocks)
        else:
            text = block.text or _inline_text(block.content or ())
            yield Block("h2" if block.kind == "heading" else "p", [text])


def _cell_text(cell: anydoc.Cell | None) -> str:
    blocks = _flattened(cell.blocks) if cell else ()
    return " ".join(text for block in blocks for text in block.texts)


def _inline_text(inlines: Iterable[anydoc.Inline]) -> str:
    pieces = list[str]()
    for inline in inlines:
        if inline.kind in ("text", "link", "anchor"):
            pieces.append(inline.text or _inline_text(inline.content or ()))
        else:
            pieces.append(f" {inline.text} " if inline.text else " ")
    return "".join(pieces)
