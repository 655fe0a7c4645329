"""Raw HTTP request heads, for tests of the memory budget."""

MIB = 1 << 20


def head(method: str, target: str, headers: dict[str, str], length: int = 0) -> bytes:
    told = {"host": "gateway", "content-length": str(length)} | headers
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in told.items())]
    return "\r\n".join([*lines, "", ""]).encode()
