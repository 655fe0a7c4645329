"""The form of an upload: a few short fields, then one file as the last part."""

from dfs.gateway.web.errors import invalid
from dfs.net.http.connection import Body
from dfs.net.http.forms import FormReader

FIELDS_MAX = 16
FIELD_MAX_BYTES = 8 << 10


class Form(FormReader):
    """After `begin` this is the body of the form's file. Raises 400."""

    field_max_bytes, form_max_bytes = FIELD_MAX_BYTES, 2 * FIELDS_MAX * FIELD_MAX_BYTES
    memory_factor = 2

    def __init__(self, body: Body, content_type: str) -> None:
        self._parts = -1  # the base class calls `_on_part` once before the first part
        super().__init__(body.read, content_type)

    async def begin(self) -> dict[str, str]:
        """Return the fields before the file. `file_name` is the file's own by default."""
        fields, filename = await self.read_fields()
        pairs = ({b"file_name": filename} | fields).items()
        return {k.decode(errors="replace"): v.decode(errors="surrogateescape") for k, v in pairs}

    def _is_file(self, options: dict[bytes, bytes]) -> bool:
        return b"filename" in options

    def _refusal(self, code: str = "", message: str = "") -> Exception:
        return invalid("The form cannot be read.", "Send one file, as the form's last part.")

    def _on_part(self) -> None:
        super()._on_part()
        self._parts += 1
        if self.has_ended or self._parts > FIELDS_MAX:
            raise self._refusal()
