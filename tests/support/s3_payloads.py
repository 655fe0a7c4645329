"""What S3 tests send: object data, encryption parameters, POST forms and parts."""

from typing import Any

from tests.gateway.s3.inside import Headers

DATA = bytes(range(256)) * 300
MIB = 1 << 20


def customer(letter: str, source: str = "") -> dict[str, Any]:
    """A key of the client's own. The SDK adds its MD5."""
    return {f"{source}SSECustomerAlgorithm": "AES256", f"{source}SSECustomerKey": letter * 32}


WAYS: dict[str, dict[str, Any]] = {
    "plain": {},
    "ours": {"ServerSideEncryption": "AES256"},
    "named": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "aws/s3"},
    "customer": customer("a"),
}


def to_read(way: str) -> dict[str, Any]:
    return WAYS[way] if way == "customer" else {}


def form(fields: dict[str, str]) -> tuple[bytes, Headers]:
    """What a web page sends to PostObject."""
    parts = [(f'name="{name}"', value) for name, value in (fields | {"key": "k"}).items()]
    parts.append(('name="file"; filename="f"', "x"))
    text = "".join(
        f"--b\r\nContent-Disposition: form-data; {about}\r\n\r\n{value}\r\n"
        for about, value in parts
    )
    return f"{text}--b--\r\n".encode(), {"content-type": "multipart/form-data; boundary=b"}


def part(number: int, size: int) -> bytes:
    return bytes([number]) * size
