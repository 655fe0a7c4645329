"""Reads the cells of an xlsx workbook as people see them. Dates are shown as 2026-03-15.

anydoc knows Excel's number formats, but it needs 800 MB for a workbook of 2 MB, and leaves out the
rows that a filter hides. So rows are streamed here, and anydoc formats their numbers in batches.
"""

import io
import posixpath
import re
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from html import escape
from itertools import islice
from typing import NamedTuple
from xml.etree.ElementTree import Element, fromstring

import anydoc

from dfs.gateway.workers.blocks import COLUMNS_MAX, Block
from dfs.gateway.workers.office_xml import name_of, outermost, part_names, text_of

BATCH_ROWS = 250
_SHEETS = r"xl/worksheets/[^/]+\.xml"
_ESCAPE = re.compile(r"_x([0-9A-F]{4})_")
_SCHEMAS = "http://schemas.openxmlformats.org"
_MAIN = f'xmlns="{_SCHEMAS}/spreadsheetml/2006/main"'
_RELATIONS = f"{_SCHEMAS}/officeDocument/2006/relationships"


class _Number(NamedTuple):
    value: float
    style: int


def is_workbook(archive: zipfile.ZipFile) -> bool:
    return bool(part_names(archive, _SHEETS))


def read(archive: zipfile.ZipFile) -> Iterator[Block]:
    strings = list[str]()
    for name in part_names(archive, r"xl/sharedStrings\.xml"):
        strings += map(text_of, outermost(archive.open(name), "si"))
    formatter = _Formatter(archive)
    for name, title in _sheets(archive).items():
        yield Block("h2", [title])
        rows = (_cells(row, strings) for row in outermost(archive.open(name), "row"))
        while batch := list(islice(rows, BATCH_ROWS)):
            numbers = [cell for row in batch for cell in row if isinstance(cell, _Number)]
            shown = formatter.texts(list(dict.fromkeys(numbers)))
            for row in batch:
                yield Block("tr", [one if isinstance(one, str) else shown[one] for one in row])


def _small_part(archive: zipfile.ZipFile, name: str) -> Element:
    return fromstring(archive.read(name)) if name in archive.namelist() else Element("missing")


def _sheets(archive: zipfile.ZipFile) -> dict[str, str]:
    """Return the title of each sheet by its part, in the order of the tabs."""
    relations = _small_part(archive, "xl/_rels/workbook.xml.rels")
    targets = {one.get("Id"): one.get("Target", "") for one in relations}
    parts = part_names(archive, _SHEETS)
    titles = dict[str, str]()
    for sheet in _small_part(archive, "xl/workbook.xml").iterfind("{*}sheets/{*}sheet"):
        relation = next((value for key, value in sheet.items() if key.endswith("}id")), "")
        target = targets.get(relation, f"worksheets/sheet{sheet.get('sheetId')}.xml")
        if (part := posixpath.join("xl", target).lstrip("/")) in parts:
            titles[part] = sheet.get("name", "")
    return titles | {part: "" for part in parts if part not in titles}


def _cells(row: Element, strings: list[str]) -> list[str | _Number]:
    cells = list[str | _Number]()
    for cell in islice(row, COLUMNS_MAX):
        if name_of(cell) == "c":
            cells += [""] * (min(_column(cell.get("r", "")), COLUMNS_MAX) - 1 - len(cells))
            cells.append(_value(cell, strings))
    while cells and cells[-1] == "":
        cells.pop()
    return cells


def _value(cell: Element, strings: list[str]) -> str | _Number:
    text = cell.findtext("{*}v") or text_of(cell)
    with suppress(ValueError, IndexError):
        match cell.get("t", "n"):
            case "n":
                return _Number(float(text), int(cell.get("s", 0)))
            case "b":
                return "TRUE" if int(text) else "FALSE"
            case "s":
                text = strings[int(text)]
    return _ESCAPE.sub(lambda code: chr(int(code[1], 16)), text)


def _column(reference: str) -> int:
    """Return 28 for AB7."""
    letters = reversed(reference.rstrip("0123456789")[:3])
    return sum((ord(letter) - 64) * 26**place for place, letter in enumerate(letters))


class _Formatter:
    """Gives anydoc small workbooks that have the formats of the real one, and a number per row."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        styles = _small_part(archive, "xl/styles.xml")
        self._format_ids = [int(xf.get("numFmtId", 0)) for xf in styles.iterfind("{*}cellXfs/*")]
        self._codes = "".join(
            f'<numFmt numFmtId="{int(one.get("numFmtId", 0))}" '
            f'formatCode="{escape(_quoting_currencies(one.get("formatCode", "")))}"/>'
            for one in styles.iterfind("{*}numFmts/*")
        )
        options = _small_part(archive, "xl/workbook.xml").find("{*}workbookPr")
        self._is_1904 = options is not None and options.get("date1904") in ("1", "true")

    def texts(self, numbers: list[_Number]) -> dict[_Number, str]:
        shown = {number: f"{number.value:.15g}" for number in numbers}  # Excel's precision
        formatted = [number for number in numbers if self._format_id(number)]
        if not formatted:
            return shown
        with suppress(anydoc.ConvertError):
            table = anydoc.to_document(self._package(formatted), "xlsx").blocks[-1].table
            for number, row in zip(formatted, table.grid if table else (), strict=False):
                blocks = row[1].cell.blocks if len(row) > 1 and row[1].cell else []
                inlines = (inline for block in blocks for inline in block.content or ())
                shown[number] = "".join(inline.text or "" for inline in inlines)
        return shown

    def _format_id(self, number: _Number) -> int:
        return self._format_ids[number.style] if 0 <= number.style < len(self._format_ids) else 0

    def _package(self, numbers: list[_Number]) -> bytes:
        format_ids = [0, *dict.fromkeys(map(self._format_id, numbers))]
        styles = "".join(f'<xf numFmtId="{one}"/>' for one in format_ids)
        rows = "".join(  # the first cell keeps a row whose format shows nothing
            f'<row><c><v>0</v></c><c s="{format_ids.index(self._format_id(number))}">'
            f"<v>{number.value}</v></c></row>"
            for number in numbers
        )
        parts = {
            "xl/workbook.xml": f'<workbook {_MAIN} xmlns:r="{_RELATIONS}">'
            f'<workbookPr date1904="{self._is_1904:d}"/>'
            '<sheets><sheet name="a" sheetId="1" r:id="a"/></sheets></workbook>',
            "xl/_rels/workbook.xml.rels": f'<Relationships xmlns="{_SCHEMAS}/package/2006/'
            f'relationships"><Relationship Id="a" Type="{_RELATIONS}/worksheet" Target="a.xml"/>'
            "</Relationships>",
            "xl/styles.xml": f"<styleSheet {_MAIN}><numFmts>{self._codes}</numFmts>"
            f"<cellXfs>{styles}</cellXfs></styleSheet>",
            "xl/a.xml": f"<worksheet {_MAIN}><sheetData>{rows}</sheetData></worksheet>",
        }
        package = io.BytesIO()
        with zipfile.ZipFile(package, "w") as archive:
            for name, xml in parts.items():
                archive.writestr(zipfile.ZipInfo(name), xml)
        return package.getvalue()


def _quoting_currencies(code: str) -> str:
    """Excel takes a bare currency sign in a number format, but the formatter needs it escaped."""
    literal_or_sign = r'"[^"]*"|\[[^\]]*\]|[\\_*].|([¢£¥₠-₿])'
    return re.sub(literal_or_sign, lambda found: f"\\{found[1]}" if found[1] else found[0], code)
