"""Which objects are encrypted, and with which secret.

The kinds are:
    customer    the client sends a key with each request, and only the client has it
    AES256      the cluster's secret, which only root can read
    aws:kms     a data key of the key id that the client names, (`data_keys`). Without an id,
                and in objects of earlier releases, a secret made from the cluster's and the id

A bucket may have a default for requests that do not ask for encryption. An encrypted object is a
file with the encrypted bytes, which `dfs.files.s3_rules` guards.
"""

import binascii
import hashlib
import hmac
from typing import Any

from dfs.gateway.s3 import checksums, xml
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.cipher import CUSTOMER, NAMED, NAMELESS, OURS, Sealed, Sealer, Secret
from dfs.gateway.s3.store.encrypting import CONFIGURATION as CONFIGURATION

HEADER = "x-amz-server-side-encryption"
KEY_ID = f"{HEADER}-aws-kms-key-id"
KEY_BYTES, NONCE_BYTES, CHECK_BYTES = 32, 16, 8
SECRET = "/.dfs-s3/state/secret"
DATA_KEY = "x-dfs-data-key"
_KEY_ID_MAX = 2048
_BY_DEFAULT = "ApplyServerSideEncryptionByDefault"


async def for_new(call: Call) -> Sealer | None:
    """How to encrypt the object that the request makes; None for not at all. Raises S3Error."""
    kind, key_id, key = call.header(HEADER), call.header(KEY_ID), _customer_key(call)
    if key is not None and (kind or key_id):
        raise S3Error("InvalidArgument", "either the client has the key, or the cluster")
    if key is None and not kind and not key_id:
        kind, key_id = _by_default(call.bucket.settings.get(CONFIGURATION))
        if not kind:
            return None
    nonce = call.parts.env.random.token(NONCE_BYTES)
    if key is not None:
        return Sealer(Sealed(CUSTOMER, nonce.hex(), "", _check(key, nonce)), key)
    _must_be_known(kind, key_id)
    key_id = key_id or (NAMELESS if kind == NAMED else "")
    data_keys = call.parts.data_keys
    name = await data_keys.name_for_new(call.bucket.name, key_id) if kind == NAMED else ""
    key = await (data_keys.key(name) if name else _secret(call, kind, key_id, new=True))
    return Sealer(Sealed(kind, nonce.hex(), key_id, _check(key, nonce, name)), key)


def check_upload(call: Call, sealed: Sealed | None) -> None:
    """Raise S3Error for a plain upload in parts, if its bucket encrypts by default by now."""
    if sealed is None and _by_default(call.bucket.settings.get(CONFIGURATION))[0]:
        text = "the bucket has begun to encrypt since this upload began: abort it, and begin again"
        raise S3Error("InvalidRequest", text)


def _must_be_known(kind: str, key_id: str) -> None:
    if kind not in (OURS, NAMED):
        raise S3Error("InvalidArgument", f"objects are encrypted with {OURS} or {NAMED}")
    if (key_id and kind != NAMED) or len(key_id) > _KEY_ID_MAX:
        raise S3Error("InvalidArgument", f"a key is named only with {NAMED}")


async def for_old(call: Call, sealed: Sealed | None, source: str = "") -> Sealer | None:
    """Decrypts an existing object or upload; None if it is not encrypted. Raises S3Error.

    `source` is "copy-source-" for the source of a copy, whose key has headers of its own.
    """
    key = _customer_key(call, source)
    is_customers = sealed is not None and sealed.kind == CUSTOMER
    if key is not None and not is_customers:
        raise S3Error("InvalidRequest", "it is not encrypted with a key of the client's")
    if sealed is None:
        return None
    if is_customers and key is None:
        raise S3Error("InvalidRequest", "it is encrypted with a key that has to be sent along")
    if name := sealed.data_key:
        key = await call.parts.data_keys.key(name)
    secret = key or await _secret(call, sealed.kind, sealed.key_id)
    if not hmac.compare_digest(_check(secret, bytes.fromhex(sealed.nonce), name), sealed.check):
        if is_customers:
            raise S3Error("InvalidRequest", "it is encrypted with another key")
        origin = f"data key {name}" if name else SECRET
        raise S3Error("InternalError", f"it was encrypted with another {origin} than there is")
    return Sealer(sealed, secret)


def check_reader(call: Call) -> None:
    """Raise S3Error InvalidArgument if a request that only reads asks for encryption."""
    if any(map(call.request.headers.get, (HEADER, KEY_ID))):
        text = f"{HEADER} is for what is written; reading does not need it"
        raise S3Error("InvalidArgument", text)


def shown(call: Call, sealed: Sealed | None) -> dict[str, str]:
    """The headers that say how an object is encrypted."""
    if sealed is None:
        return {}
    if sealed.kind == CUSTOMER:
        names = f"{HEADER}-customer-algorithm", f"{HEADER}-customer-key-md5"
        return {name: call.header(name) for name in names}
    fields = {HEADER: sealed.kind, KEY_ID: sealed.key_id, DATA_KEY: sealed.data_key}
    return {name: value for name, value in fields.items() if value}


def etag_of(sealed: Sealed | None, md5: bytes) -> str:
    """The ETag. Without the key, it must not reveal the MD5 of the plain bytes."""
    if sealed is not None and sealed.kind != OURS:
        md5 = hashlib.md5(md5 + bytes.fromhex(sealed.nonce), usedforsecurity=False).digest()
    return md5.hex()


def _customer_key(call: Call, source: str = "") -> bytes | None:
    """The key that the client has sent; None for none. Raises S3Error."""
    prefix = f"x-amz-{source}server-side-encryption-customer-"
    names = prefix + "algorithm", prefix + "key", prefix + "key-md5"
    if not any(map(call.request.headers.get, names)):
        return None
    algorithm, key, md5 = map(call.header, names)
    if algorithm != "AES256":
        raise S3Error("InvalidEncryptionAlgorithmError", f"{prefix}algorithm is AES256")
    try:
        raw = binascii.a2b_base64(key, strict_mode=True)
    except ValueError:
        raw = b""
    if len(raw) != KEY_BYTES:
        raise S3Error("InvalidArgument", f"{prefix}key is {KEY_BYTES} bytes in base64")
    if checksums.decoded(md5, 16) != hashlib.md5(raw, usedforsecurity=False).digest():
        raise S3Error("InvalidArgument", f"{prefix}key-MD5 is not that of the key")
    return raw


def _check(key: bytes, nonce: bytes, data_key: str = "") -> str:
    digest = hmac.digest(key, b"check" + nonce, hashlib.sha256)[:CHECK_BYTES].hex()
    return f"{data_key}:{digest}" if data_key else digest


# -- the cluster's secret


async def _secret(call: Call, kind: str, key_id: str, *, new: bool = False) -> bytes:
    """The secret for a kind and key name.

    The cluster's secret is made when the first object needs it, and never replaced, since old
    objects would be lost.
    """
    secrets = call.parts.secrets
    known = await secrets.read("secret")
    if known is None and not new:
        raise S3Error("InternalError", f"it was encrypted with {SECRET}, which is not there")
    if known is None:
        await secrets.add("secret", Secret(call.parts.env.random.token(KEY_BYTES).hex()))
        known = await secrets.read("secret")
        assert known is not None
    return hmac.digest(bytes.fromhex(known.value), f"{kind}:{key_id}".encode(), hashlib.sha256)


# -- the default of a bucket


@xml.expected(CONFIGURATION)
def configuration_in(body: bytes) -> dict[str, Any]:
    """The checked configuration of a document. Raises S3Error."""
    rules = xml.items(xml.read(body, CONFIGURATION).get("Rule"))
    default = rules[0].get(_BY_DEFAULT) if len(rules) == 1 and isinstance(rules[0], dict) else None
    if not isinstance(default, dict):
        raise S3Error("MalformedXML", f"there is one Rule, with {_BY_DEFAULT}")
    value = {"Rule": {_BY_DEFAULT: default}}
    kind, key_id = _by_default(value)
    _must_be_known(kind, key_id)
    return value


async def check_default(call: Call, configuration: dict[str, Any]) -> None:
    """Raise S3Error if the bucket may not use the key id of this default."""
    if key_id := default_key_id(configuration):
        await call.parts.data_keys.name_for_new(call.bucket.name, key_id)


def default_key_id(configuration: dict[str, Any] | None) -> str:
    """The key id that a bucket's default uses; "" if that is not SSE-KMS."""
    kind, key_id = _by_default(configuration)
    return (key_id or NAMELESS) if kind == NAMED else ""


def _by_default(configuration: dict[str, Any] | None) -> tuple[str, str]:
    """The kind and the key's name; "" for none."""
    default = (configuration or {}).get("Rule", {}).get(_BY_DEFAULT, {})
    return str(default.get("SSEAlgorithm") or ""), str(default.get("KMSMasterKeyID") or "")
