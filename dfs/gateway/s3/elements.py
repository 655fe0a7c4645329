"""The elements that the gateway understands in each document of a request. Pure.

Any other one is refused, unless it asks for nothing: some libraries send all that they know, empty
or `false`.
"""

from collections.abc import Mapping
from typing import Any

from dfs.gateway.s3.auth.policy import spelling
from dfs.gateway.s3.errors import S3Error

Shape = Mapping[str, "Shape"]


def _of(leaves: str = "", **children: Shape) -> Shape:
    return {name: {} for name in leaves.split()} | children


_TAG = _of("Key Value")
_PERSON = _of("ID DisplayName EmailAddress URI Type")
_SELECTION = _of("Prefix ObjectSizeGreaterThan ObjectSizeLessThan", Tag=_TAG)
_EVENT_FILTER = _of(S3Key=_of(FilterRule=_of("Name Value")))
_SHAPES = _of(
    AccessControlPolicy=_of(
        Owner=_PERSON, AccessControlList=_of(Grant=_of("Permission", Grantee=_PERSON))
    ),
    CORSConfiguration=_of(
        CORSRule=_of("ID AllowedHeader AllowedMethod AllowedOrigin ExposeHeader MaxAgeSeconds")
    ),
    CreateBucketConfiguration=_of("LocationConstraint", Tags=_of(Tag=_TAG)),
    Delete=_of("Quiet", Object=_of("Key VersionId ETag Size LastModifiedTime")),
    LegalHold=_of("Status"),
    LifecycleConfiguration=_of(
        "ExpiryUpdatedAt",  # a time that MinIO's client notes
        Rule=_of(
            "ID Prefix Status",
            Filter={**_SELECTION, "And": _SELECTION},
            Expiration=_of("Date Days ExpiredObjectDeleteMarker"),
            Transition=_of("Date Days StorageClass"),
            NoncurrentVersionExpiration=_of("NoncurrentDays NewerNoncurrentVersions"),
            NoncurrentVersionTransition=_of("NoncurrentDays NewerNoncurrentVersions StorageClass"),
            AbortIncompleteMultipartUpload=_of("DaysAfterInitiation"),
        ),
    ),
    ObjectLockConfiguration=_of(
        "ObjectLockEnabled", Rule=_of(DefaultRetention=_of("Mode Days Years"))
    ),
    OwnershipControls=_of(Rule=_of("ObjectOwnership")),
    PublicAccessBlockConfiguration=_of(
        "BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets"
    ),
    QueueConfiguration=_of("Id Event Queue", Filter=_EVENT_FILTER),
    Retention=_of("Mode RetainUntilDate"),
    ServerSideEncryptionConfiguration=_of(
        Rule=_of(
            "BucketKeyEnabled",  # data keys are always reused
            ApplyServerSideEncryptionByDefault=_of("SSEAlgorithm KMSMasterKeyID"),
        )
    ),
    Tagging=_of(TagSet=_of(Tag=_TAG)),
    TopicConfiguration=_of("Id Event Topic", Filter=_EVENT_FILTER),
    VersioningConfiguration=_of("Status MfaDelete MFADelete"),
)


def check(root: str, value: Any) -> None:
    """Raises S3Error MalformedXML. Documents that are not listed only describe something."""
    if root in _SHAPES:
        _check(root, value, _SHAPES[root])


def _check(parent: str, value: Any, shape: Shape) -> None:
    for one in value if isinstance(value, list) else [value]:
        for name, child in one.items() if isinstance(one, dict) else ():
            if name in shape:
                _check(name, child, shape[name])
            elif not name.startswith("@") and not _is_empty(child):
                text = spelling.unknown(
                    f"supported element of {parent}", name, shape, "leave it out"
                )
                raise S3Error("MalformedXML", text)


def _is_empty(value: Any) -> bool:
    if isinstance(value, str):
        return value.strip().lower() in ("", "false", "none")
    return all(map(_is_empty, value.values() if isinstance(value, dict) else value))
