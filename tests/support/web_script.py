"""A REST client for a web gateway that runs as a real process."""

import json
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from typing import Any


@dataclass
class Script:
    address: str
    headers: dict[str, str]

    def ask(self, method: str, target: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        with closing(HTTPConnection(self.address)) as connection:
            body = json.dumps(body) if isinstance(body, dict) else body
            connection.request(method, f"/api/v1/{target}", body, self.headers | headers)
            answer = connection.getresponse()
            is_json = "json" in answer.getheader("Content-Type", "")
            return answer.status, json.load(answer) if is_json else answer.read()

    def begin(self, target: str, body: bytes) -> closing[HTTPConnection]:
        """Send all of a body but its last byte."""
        connection = HTTPConnection(self.address)
        headers = self.headers | {"Content-Length": str(len(body))}
        connection.request("PUT", f"/api/v1/{target}", body[:-1], headers)
        return closing(connection)
