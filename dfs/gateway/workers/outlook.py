"""Turns a message that Outlook has saved (`.msg`) into ordinary mail, for `extraction`.

The file is a compound document (MS-OXMSG). Each property is a stream whose name ends with the
property's id and type. Attachments are directories. A body that exists only as RTF is left out.
"""

import io
from email.message import EmailMessage

import olefile

from dfs.gateway.workers.plain_text import decoded

MAGIC: bytes = olefile.MAGIC
ATTACHMENTS_MAX = 2048  # the format's limit

# Properties, and their types.
_HEADERS = {"Subject": ["0037"], "From": ["0C1A", "0C1F"], "To": ["0E04"], "Cc": ["0E03"]}
_BODY, _HTML = "1000", "1013"
_CONTENTS, _FILE_NAME = "3701", "3707"
_UTF16, _EIGHT_BIT, _BINARY, _MESSAGE = "001F", "001E", "0102", "000D"


class _Directory:
    """A message or an attachment."""

    def __init__(self, document: olefile.OleFileIO, path: list[str]) -> None:
        self._document = document
        self._path = path

    def child(self, name: str) -> _Directory | None:
        path = [*self._path, name]
        return _Directory(self._document, path) if self._document.exists(path) else None

    def data(self, property_id: str, kind: str = _BINARY) -> bytes:
        path = [*self._path, _stream_name(property_id, kind)]
        return self._document.openstream(path).read() if self._document.exists(path) else b""

    def text(self, property_id: str) -> str:
        if wide := self.data(property_id, _UTF16):
            return wide.decode("utf-16-le", errors="replace").rstrip("\0")
        narrow = self.data(property_id, _EIGHT_BIT) or self.data(property_id)
        return decoded(narrow.rstrip(b"\0")) or ""

    def line(self, *property_ids: str) -> str:
        return " ".join(word for one in property_ids for word in self.text(one).split())


def as_mail(data: bytes) -> EmailMessage:
    with olefile.OleFileIO(io.BytesIO(data)) as document:
        return _mail(_Directory(document, []))


def _mail(message: _Directory) -> EmailMessage:
    mail = EmailMessage()
    for name, property_ids in _HEADERS.items():
        if value := message.line(*property_ids):
            mail.set_raw(name, value)  # names of people are no valid addresses
    if body := message.text(_BODY):
        mail.set_content(body)
    else:
        mail.set_content(message.text(_HTML), subtype="html")
    for number in range(ATTACHMENTS_MAX):
        attachment = message.child(f"__attach_version1.0_#{number:08X}")
        if attachment is None:
            break
        if forwarded := attachment.child(_stream_name(_CONTENTS, _MESSAGE)):
            mail.add_attachment(_mail(forwarded))
        else:
            contents = attachment.data(_CONTENTS)
            name = attachment.line(_FILE_NAME)
            mail.add_attachment(contents, "application", "octet-stream", filename=name)
    return mail


def _stream_name(property_id: str, kind: str) -> str:
    return f"__substg1.0_{property_id}{kind}"
