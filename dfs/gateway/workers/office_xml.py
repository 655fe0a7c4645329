"""Streams the paragraphs and rows in the XML of Office Open XML and OpenDocument packages.

It needs the memory of one paragraph, and no part but the one that it reads. Namespaces are ignored,
so the strict and the transitional dialect are alike.
"""

import re
import zipfile
from collections.abc import Iterable, Iterator
from typing import IO
from xml.etree.ElementTree import Element, iterparse

from dfs.gateway.workers.blocks import COLUMNS_MAX, Block

BODY = (
    r"content\.xml|word/document\d*\.xml|ppt/slides/slide\d+\.xml",
    r"word/(footnotes|endnotes)\.xml|ppt/notesSlides/notesSlide\d+\.xml",
    r"\w+/(charts/chart|diagrams/data|drawings/drawing)\d+\.xml",
)
MARGINS = (r"styles\.xml|word/(header|footer)\d*\.xml", r"(word|ppt|xl)/comments[\w/]*\.xml")
# Deleted text, second copies for older programs, and pronunciations.
_UNSEEN = frozenset(
    {"tracked-changes", "moveFrom", "Fallback", "rPh", "rt", "ruby-text", "binary-data"}
)
_SEPARATE = frozenset(
    {"p", "h", "s", "tab", "ptab", "br", "cr", "line-break", "note", "creator", "annotation"}
)
_ROWS = ("tr", "table-row")


def name_of(element: Element) -> str:
    return element.tag.rpartition("}")[2]


def outermost(part: IO[bytes], *names: str) -> Iterator[Element]:
    """Yield the elements with these names that are in no other one, and free each afterwards."""
    depth = 0
    for event, element in iterparse(part, ("start", "end")):
        if name_of(element) in names:
            depth += 1 if event == "start" else -1
            if not depth:
                yield element
                element.clear()


def part_names(archive: zipfile.ZipFile, pattern: str) -> list[str]:
    """Return the parts that match, with slide2 before slide10."""
    names = [name for name in archive.namelist() if re.fullmatch(pattern, name, re.IGNORECASE)]
    return sorted(names, key=lambda name: (len(name), name))


def paragraphs(archive: zipfile.ZipFile, patterns: Iterable[str]) -> Iterator[Block]:
    for name in (name for pattern in patterns for name in part_names(archive, pattern)):
        is_open_document = "/" not in name
        if name == "styles.xml":  # the rest of it has the placeholders of templates
            wanted: tuple[str, ...] = ("header", "footer", "header-first", "footer-first")
        else:
            wanted = ("p", "h", *_ROWS) if is_open_document else ("p", "text", *_ROWS)
        with archive.open(name) as part:
            for element in outermost(part, *wanted, "tracked-changes", "Fallback"):
                if element.find(".//{*}sheet-name") is None:  # the default header of a sheet
                    yield _block(element, is_open_document)


def _block(element: Element, is_open_document: bool) -> Block:
    if name_of(element) in _ROWS:
        return Block("tr", _cells(element, is_open_document))
    styles = ("".join(one.attrib.values()) for one in element.iterfind("{*}pPr/{*}pStyle"))
    is_heading = name_of(element) == "h" or any(re.match("Heading|Title", one) for one in styles)
    return Block("h2" if is_heading else "p", [text_of(element, is_open_document)])


def text_of(element: Element, is_open_document: bool = False) -> str:
    """OpenDocument has text between its elements, and Office Open XML only in some of them."""
    name = name_of(element)
    if name in _UNSEEN:
        return ""
    if name == "noBreakHyphen":
        return "-"
    pieces = [element.text or ""] if is_open_document or name in ("t", "text") else []
    for child in element:
        pieces.append(text_of(child, is_open_document))
        if is_open_document:
            pieces.append(child.tail or "")
    text = "".join(pieces)
    if name not in _SEPARATE:
        return text
    return f" {text} " if text else " "


def _cells(row: Element, is_open_document: bool) -> list[str]:
    cells = list[str]()
    for cell in row:
        if not name_of(cell).endswith(("Pr", "PrEx")):  # the row's properties
            repeated = (count for name, count in cell.items() if name.endswith("columns-repeated"))
            count = min(int(next(repeated, 1)), COLUMNS_MAX - len(cells))
            cells += [text_of(cell, is_open_document)] * count
    while cells and not cells[-1]:
        cells.pop()
    return cells
