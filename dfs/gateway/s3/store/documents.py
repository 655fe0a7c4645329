"""The documents of S3 gateways (`dfs.files.documents`).

They are below `/.dfs-s3`, which only root may enter:
    state/secret         the secret with which objects are encrypted (`encryption`)
    kms/…                key ids and their wrapped data keys (`key_ids`)
    state/expiry         the gateway that carries out the lifecycle rules (`expiry`)
    state/delivery       the gateway that notifies webhooks (`notifications`)
    events/TIME…         changes of which webhooks have to be notified
    webhooks/NAME        a webhook
    keys/KEY             an access key (`keys`)
    keys/limited-KEY, key-limits/KEY    a key with limits (`key_ring`)
    users/UID            the name that is shown for a user; an account's is copied (`accounts`)
    buckets/NAME/settings    a bucket (`buckets`)
    buckets/NAME/uploads/ID/…    a multipart upload (`uploads`)
    buckets/NAME/versions/…      old versions (`versions`)

The last two are in the shard of their objects (`sections`).
"""

from dfs.files import documents
from dfs.gateway.s3.errors import S3Error


class Documents[T](documents.Documents[T]):
    """Documents whose errors are those of S3."""

    def _too_busy(self) -> Exception:
        return S3Error("OperationAborted", documents.BUSY)
