"""Documents as LibreOffice writes them, and hostile ones."""

import io
import shutil
import subprocess
import zipfile
from contextlib import suppress
from pathlib import Path

SOFFICE = shutil.which("soffice")
_FLAT = (
    '<office:document xmlns:office="urn:oasis:names:tc:opendocument:xmlns:office:1.0" '
    'xmlns:text="urn:oasis:names:tc:opendocument:xmlns:text:1.0" '
    'xmlns:table="urn:oasis:names:tc:opendocument:xmlns:table:1.0" '
    'xmlns:draw="urn:oasis:names:tc:opendocument:xmlns:drawing:1.0" '
    'xmlns:svg="urn:oasis:names:tc:opendocument:xmlns:svg-compatible:1.0" office:version="1.2" '
    'office:mimetype="application/vnd.oasis.opendocument.{0}">'
    "<office:body><office:{0}>{1}</office:{0}></office:body></office:document>"
)
_CELL = '<table:table-cell office:value-type="string">{}</table:table-cell>'
_SLIDE = (
    '<draw:page><draw:frame svg:width="20cm" svg:height="3cm" svg:x="1cm" svg:y="1cm">'
    "<draw:text-box>{}</draw:text-box></draw:frame></draw:page>"
)
_KINDS = {
    ("text", "fodt", "{}"): ("docx", "odt", "pdf", "html"),
    (
        "spreadsheet",
        "fods",
        f"<table:table><table:table-row>{_CELL}</table:table-row></table:table>",
    ): ("xlsx", "ods"),
    ("presentation", "fodp", _SLIDE): ("pptx", "odp"),
}


def by_libreoffice(directory: Path, text: str) -> list[Path]:
    """Return a document with that text in each format."""
    for (kind, flat, around), endings in _KINDS.items():
        source = directory / f"document.{flat}"
        source.write_text(
            '<?xml version="1.0" encoding="UTF-8"?>'
            + _FLAT.format(kind, around.format(f"<text:p>{text}</text:p>"))
        )
        for ending in endings:
            profile = f"-env:UserInstallation=file://{directory}/profile"
            command = [str(SOFFICE), profile, "--headless", "--convert-to", ending, source.name]
            subprocess.run(command, cwd=directory, check=True, capture_output=True)
    return [directory / f"document.{ending}" for endings in _KINDS.values() for ending in endings]


def docx(*pieces: bytes) -> bytes:
    """Return the least of a Word file whose text part has these pieces."""
    with (
        zipfile.ZipFile(
            data := io.BytesIO(), "w", zipfile.ZIP_DEFLATED, compresslevel=1
        ) as archive,
        archive.open("word/document.xml", "w") as part,
    ):
        for piece in pieces:
            part.write(piece)
    return data.getvalue()


def hostile() -> dict[str, bytes]:
    """Files that would take a parser's memory or stack, by name."""
    entities = b"".join(b'<!ENTITY e%d "%s">' % (n + 1, b"&e%d;" % n * 10) for n in range(12))
    return {
        "bomb.docx": docx(b"<d><p><t>", *[b"a" * (1 << 20)] * 450, b"</t></p></d>"),
        "laughs.docx": docx(
            b'<!DOCTYPE d [<!ENTITY e0 "ha">%s]><d><p><t>&e12;</t></p></d>' % entities
        ),
        "deep.docx": docx(b"<d>", b"<p>" * 200_000),
        "noise.pdf": b"%PDF-1.7\n" + bytes(range(256)) * 50,
    }


def word(text: str) -> bytes:
    return docx(f"<document><p><t>{text}</t></p></document>".encode())


def words_on_disk(directory: Path, words: list[str]) -> list[str]:
    """Return those of the words that any file below the directory has."""
    contents = []
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):
            contents.append(path.read_bytes())
    return [word for word in words if any(word.encode() in one for one in contents)]
