"""Cross-origin requests (CORS): what web pages may do, by the bucket's rules."""

from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.policy.operators import matches
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.buckets import Bucket
from dfs.net.http.connection import Request

CONFIGURATION = "CORSConfiguration"
METHODS = ("GET", "PUT", "HEAD", "POST", "DELETE")
RULES_MAX = 100


@xml.expected(CONFIGURATION)
def configuration_in(body: bytes) -> dict[str, Any]:
    """The checked rules of a document. Raises S3Error MalformedXML or InvalidRequest."""
    parsed = xml.read(body, CONFIGURATION)
    rules = xml.items(parsed.get("CORSRule"))
    if not 0 < len(rules) <= RULES_MAX:
        raise S3Error("MalformedXML", f"there are 1 to {RULES_MAX} rules")
    for rule in rules:
        methods = xml.items(rule.get("AllowedMethod"))
        if not methods or not xml.items(rule.get("AllowedOrigin")):
            raise S3Error("MalformedXML", "a rule has an AllowedMethod and an AllowedOrigin")
        if not set(methods) <= set(METHODS):
            raise S3Error("InvalidRequest", f"methods are {', '.join(METHODS)}")
    return parsed


def allowed(bucket: Bucket, request: Request, method: str, wanted: str = "") -> dict[str, str]:
    """The headers that permit this to a page from another origin; {} if no rule does."""
    origin = request.headers.get("origin", "")
    asked = [name.strip().lower() for name in wanted.split(",") if name.strip()]
    for rule in xml.items(bucket.settings.get(CONFIGURATION, {}).get("CORSRule")):
        origins = [str(one) for one in xml.items(rule.get("AllowedOrigin"))]
        names = [str(one) for one in xml.items(rule.get("AllowedHeader"))]
        fits = (
            any(matches(one, origin) for one in origins)
            and method in xml.items(rule.get("AllowedMethod"))
            and all(any(matches(name, one, fold=True) for name in names) for one in asked)
        )
        if fits:
            return _headers(rule, "*" if "*" in origins else origin, method, asked)
    return {}


def _headers(rule: dict[str, Any], origin: str, method: str, asked: list[str]) -> dict[str, str]:
    headers = {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Allow-Methods": method,
        "Vary": "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
    }
    if asked:
        headers["Access-Control-Allow-Headers"] = ", ".join(asked)
    if rule.get("ExposeHeader"):
        headers["Access-Control-Expose-Headers"] = ", ".join(xml.items(rule["ExposeHeader"]))
    if rule.get("MaxAgeSeconds"):
        headers["Access-Control-Max-Age"] = str(rule["MaxAgeSeconds"])
    return headers
