"""Documents, encodings and spellings as people have them. Documents go through a real worker."""

import io
import zipfile
from email.message import EmailMessage

import pypdf
import pytest
import trio
from pypdf.generic import DictionaryObject, NameObject, TextStringObject

from dfs.gateway.search import words
from dfs.gateway.workers import extraction
from dfs.gateway.workers.plain_text import decoded
from dfs.gateway.workers.pool import Workers
from dfs.runtime.real import RealEnv
from tests.support.compound_files import SECTOR_BYTES, compound_file

TEXTS = [
    ("cp1252", "Non so perché è così: fuori ci sono già 20°C"),
    ("cp1252", "Það var fyrir löngu síðan á Íslandi"),
    ("cp1250", "Zażółć gęślą jaźń w Łodzi"),
    ("cp1251", "Договор аренды помещения"),
    (
        "cp1251",
        "Съешь же ещё этих мягких французских булок, да выпей чаю. Широкая электрификация "
        "южных губерний даст мощный толчок подъёму сельского хозяйства. В чащах юга жил бы цитрус?",
    ),
    ("cp1254", "Şirket sözleşmesi İstanbul'da imzalandı"),
    ("gbk", "我们在北京大学工作。"),
    ("cp932", "東京タワーは高い。"),
    ("iso2022_jp", "東京タワーは高い。"),
    ("cp949", "안녕하세요 서울"),
    ("utf-16-be", "Договор аренды помещения"),
]


@pytest.fixture(scope="module")
def workers():
    return Workers(RealEnv("test"), extraction.__name__)


def shown(workers, name, data):
    output = trio.run(workers.output, data, 1 << 22, extraction.format_of(name.encode()))
    return ["|".join(block.texts) for block in extraction.blocks_of(output)]


def package(parts):
    with zipfile.ZipFile(data := io.BytesIO(), "w") as archive:
        for name, xml in parts.items():
            archive.writestr(name, xml)
    return data.getvalue()


@pytest.mark.parametrize(("encoding", "line"), TEXTS)
def test_the_encoding_is_found(workers, encoding, line):
    table = "id;name\n" + "".join(f"{number};{line}\n" for number in range(50))
    assert decoded(table.encode(encoding)) == table
    assert shown(workers, "a.html", line.encode(encoding)) == [line]


@pytest.mark.parametrize(
    ("label", "encoding", "text"),
    [
        ("koi8-r", "koi8-r", "Да"),
        ("iso-8859-1", "cp1252", "“5 €”"),
        ("utf-7", "utf-7", "Grüße"),
        ("iso-8859-1", "utf-8", "Grüße"),
        ("utf-8", "cp1252", "Grüße"),
        ("unknown-8bit", "cp1252", "Grüße"),
    ],
)
def test_a_mails_label_counts_unless_it_is_wrong(workers, label, encoding, text):
    head = f"Content-Type: text/plain; charset={label}\n\n"
    assert shown(workers, "a.eml", head.encode() + text.encode(encoding)) == [text]


def test_a_stray_byte_does_not_garble_utf_8():
    log = "Grüße\n" * 20
    assert decoded(log.encode() + b"caf\xe9") == log + "caf\ufffd"


@pytest.mark.parametrize(
    ("written", "question"),
    [
        ("Kırıkkale", "KIRIKKALE"),
        ("Wrocław Tromsø Đakovo sœur", '"wroclaw tromso dakovo soeur"'),
        ("Straße", "strasse"),
        ("Mu\u0308ller", "müller"),
        ("Müller", "mueller"),
        ("Auf\u200clage", "auflage"),
        ("٢٠٢٦", "2026"),
        ("the insur-\nance ends", '"the insurance ends"'),
        ("well-\nknown", "known"),
        ("1,234.50", "1234,50"),
        ("1234.50", "1.234,50"),
        ("9 876,50", "9876.50"),
        ("2026-03-15", "15.03.2026"),
        ("2025-04-07", "7.4.2025"),
        ("2026-05-06T10:00:00", "2026-05-06"),
        ("\x1b[1;31mrefused", "refused"),
    ],
)
def test_other_spellings_are_found_and_shown(written, question):
    text = f"{'große ﬁsche ' * 900}{written} and so on"
    [term] = words.text_terms(question)
    assert f" {' '.join(term.tokens)} " in f"{words.indexed(text)} "
    assert " ".join(written.split()) in words.snippet(text, [term])


@pytest.mark.parametrize(("is_1904", "day"), [(0, "2025-01-01"), (1, "2029-01-02")])
def test_cells_are_shown_in_their_formats(workers, is_1904, day):
    values = ["0.30000000000000004", "45658", "1234.5", "0.07", "1067"]
    cells = "".join(f'<c s="{at}"><v>{value}</v></c>' for at, value in enumerate(values))
    cells += '<c r="G1" t="s"><v>0</v></c><c t="b"><v>1</v></c>'
    styles = "".join(f'<xf numFmtId="{one}"/>' for one in (0, 14, 4, 9, 164))
    parts = {
        "xl/workbook.xml": f'<w><workbookPr date1904="{is_1904}"/>'
        '<sheets><sheet name="Orders" sheetId="1"/></sheets></w>',
        "xl/styles.xml": '<s><numFmts><numFmt numFmtId="164" formatCode="00000 €"/></numFmts>'
        f"<cellXfs>{styles}</cellXfs></s>",
        "xl/sharedStrings.xml": "<sst><si><t>東京</t><rPh><t>トウキョウ</t></rPh></si></sst>",
        "xl/worksheets/sheet1.xml": f'<w><row hidden="1">{cells}</row></w>',
        "xl/comments1.xml": "<c><text><t>paid</t></text></c>",
    }
    expected = ["Orders", f"0.3|{day}|1,234.50|7%|01067 €||東京|TRUE", "paid"]
    assert shown(workers, "a.xlsx", package(parts)) == expected


@pytest.mark.parametrize("padding_bytes", [0, 4 << 20])
def test_text_boxes_and_headers_count_once_at_any_size(workers, padding_bytes):
    box = "<r><pict><txbxContent><p><r><t>Draft</t></r></p></txbxContent></pict></r>"
    namespace = "http://schemas.openxmlformats.org/wordprocessingml/2006/main"
    body = f"<body><p>{box}<r><t>Offer</t></r></p>{' ' * padding_bytes}</body>"
    parts = {
        "word/document.xml": f'<document xmlns="{namespace}">{body}</document>',
        "word/header1.xml": "<hdr><p><r><t>Harbour</t></r></p></hdr>",
    }
    assert " ".join(shown(workers, "a.docx", package(parts))).split() == [
        "Draft",
        "Offer",
        "Harbour",
    ]


def test_mail_is_read_with_its_attachments(workers):
    form = pypdf.PdfWriter()
    form.add_blank_page(100, 100)
    field = {
        NameObject("/Subtype"): NameObject("/Widget"),
        NameObject("/V"): TextStringObject("Øre"),
    }
    form.add_annotation(0, DictionaryObject(field))
    form.write(pdf := io.BytesIO())
    attachments = {
        "broken.docx": b"PK",
        "form.pdf": pdf.getvalue(),
        "old.rtf": rb"{\rtf1\ansi\ansicpg1251{\header Top\par}\'c4\'e0}",
        "export.xls": "<meta charset=gb2312><td>镕</td>".encode("gbk"),
    }
    mail = EmailMessage()
    mail.set_content("Hello")
    mail.add_alternative("<p>Hello<p>ev<wbr>erybody", subtype="html")
    for name, data in attachments.items():
        mail.add_attachment(data, "application", "octet-stream", filename=name)
    found = shown(workers, "a.eml", "Subject: Grüße\n".encode("cp1252") + bytes(mail))
    texts = [text for text in found if text not in attachments]
    assert texts == ["Grüße", "Hello", "everybody", "Øre", "Top", "Да", "镕"]


def test_outlook_mail_is_read_with_attachments_and_forwarded_mail(workers) -> None:
    forwarded = {"__substg1.0_0037001E": b"Earlier", "__substg1.0_10130102": b"<p>Only HTML"}
    message = {
        "__substg1.0_0037001F": "Grüße".encode("utf-16-le"),
        "__substg1.0_0C1A001F": "Müller, Jürgen".encode("utf-16-le"),
        "__substg1.0_1000001F": "会議室".encode("utf-16-le"),
        "__attach_version1.0_#00000000": {
            "__substg1.0_3707001E": b"a.html",
            "__substg1.0_37010102": b"<p>Attached".ljust(SECTOR_BYTES),
        },
        "__attach_version1.0_#00000001": {"__substg1.0_3701000D": forwarded},
    }
    found = shown(workers, "a.msg", compound_file(message))
    assert found[:3] == ["Grüße", "From: Müller, Jürgen", "会議室"]
    assert found[3:] == ["a.html", "Attached", "Earlier", "Only HTML"]
    assert shown(workers, "commit.msg", b"Plain text") == ["Plain text"]
