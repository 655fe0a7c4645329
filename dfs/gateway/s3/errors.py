"""The errors of S3: a code for programs, a sentence for people, and an HTTP status."""

import errno

from dfs.daemon.memory_budget import OverloadedError
from dfs.errors import Code, Failure, Refusal
from dfs.gateway.common.mirror import MirrorError
from dfs.gateway.common.rates import RateLimitError

_STATUS = {
    "AccessDenied": 403,
    "AccessControlListNotSupported": 400,
    "AuthorizationHeaderMalformed": 400,
    "BadDigest": 400,
    "BucketAlreadyExists": 409,
    "BucketAlreadyOwnedByYou": 409,
    "BucketNotEmpty": 409,
    "ConditionalRequestConflict": 409,
    "EntityTooLarge": 400,
    "EntityTooSmall": 400,
    "ExpiredToken": 400,
    "IncompleteBody": 400,
    "InsufficientStorage": 507,
    "InternalError": 500,
    "InvalidAccessKeyId": 403,
    "InvalidArgument": 400,
    "InvalidBucketName": 400,
    "InvalidBucketState": 409,
    "InvalidBucketAclWithObjectOwnership": 400,
    "InvalidDigest": 400,
    "InvalidEncryptionAlgorithmError": 400,
    "InvalidStorageClass": 400,
    "InvalidObjectState": 403,
    "InvalidPart": 400,
    "InvalidPartOrder": 400,
    "InvalidPolicyDocument": 400,
    "InvalidRange": 416,
    "InvalidRequest": 400,
    "InvalidRetentionPeriod": 400,
    "InvalidTag": 400,
    "InvalidToken": 400,
    "KeyTooLongError": 400,
    "KMS.NotFoundException": 400,
    "MalformedACLError": 400,
    "MalformedPolicy": 400,
    "MalformedPOSTRequest": 400,
    "MalformedXML": 400,
    "MaxMessageLengthExceeded": 400,
    "MetadataTooLarge": 400,
    "MethodNotAllowed": 405,
    "MissingContentLength": 411,
    "NoSuchBucket": 404,
    "NoSuchBucketPolicy": 404,
    "NoSuchCORSConfiguration": 404,
    "NoSuchKey": 404,
    "NoSuchLifecycleConfiguration": 404,
    "NoSuchWebsiteConfiguration": 404,
    "ReplicationConfigurationNotFoundError": 404,
    "NoSuchObjectLockConfiguration": 404,
    "NoSuchPublicAccessBlockConfiguration": 404,
    "NoSuchTagSet": 404,
    "NoSuchUpload": 404,
    "NoSuchVersion": 404,
    "NotImplemented": 501,
    "NotModified": 304,
    "ObjectLockConfigurationNotFoundError": 404,
    "OperationAborted": 409,
    "OwnershipControlsNotFoundError": 404,
    "PreconditionFailed": 412,
    "QuotaExceeded": 403,
    "RequestHeaderSectionTooLarge": 400,
    "RequestTimeTooSkewed": 403,
    "RequestTimeout": 400,
    "ServerSideEncryptionConfigurationNotFoundError": 404,
    "ServiceUnavailable": 503,
    "SignatureDoesNotMatch": 403,
    "SlowDown": 503,
    "TooManyBuckets": 400,
    "UnresolvableGrantByEmailAddress": 400,
    "XAmzContentSHA256Mismatch": 400,
    # Only STS has these.
    "ExpiredTokenException": 400,
    "IDPCommunicationError": 400,
    "InvalidAction": 400,
    "InvalidIdentityToken": 400,
    "MissingAuthenticationToken": 403,
    "MissingParameter": 400,
    "ValidationError": 400,
}

# Errors of the file system -> S3's code and sentence.
_OF_ERRNO = {
    errno.EACCES: ("AccessDenied", "the file system does not permit it"),
    errno.EPERM: ("AccessDenied", "the file system does not permit it"),
    errno.EROFS: ("AccessDenied", "the file system is read-only"),
    errno.ENOENT: ("NoSuchKey", "there is no such object"),
    errno.EDQUOT: ("QuotaExceeded", "the directory's quota is used up"),
    errno.ENOSPC: ("InsufficientStorage", "there is no space left"),
    errno.EFBIG: ("EntityTooLarge", "no file can be that long"),
    errno.ENAMETOOLONG: ("KeyTooLongError", "a part of a key between two / has 255 bytes at most"),
    errno.ENOTDIR: (
        "InvalidRequest",
        "an object stands where the key needs a directory: files cannot be both",
    ),
    errno.EISDIR: ("InvalidRequest", "a directory has that name: files cannot be both"),
}


class S3Error(Refusal):
    """A refused request. `headers` are added to the answer."""

    def __init__(self, code: str, message: str, headers: dict[str, str] | None = None) -> None:
        super().__init__(code, message)
        self.headers = headers or {}

    @property
    def status(self) -> int:
        return _STATUS[self.code]


def of_failure(failure: Failure) -> S3Error:
    """The S3 error for a failure of the cluster."""
    if isinstance(failure, OverloadedError):
        return S3Error("SlowDown", failure.message)
    if isinstance(failure, RateLimitError):
        return S3Error("SlowDown", failure.message, failure.headers)
    if isinstance(failure, MirrorError):
        return S3Error("ServiceUnavailable", failure.message)
    is_errno = failure.code is Code.ERRNO or failure.errno == errno.ENOSPC  # also from a disk
    if is_errno and failure.errno in _OF_ERRNO:
        return S3Error(*_OF_ERRNO[failure.errno])
    if failure.retryable or failure.code in (Code.UNAVAILABLE, Code.NO_SESSION, Code.TIMEOUT):
        return S3Error("ServiceUnavailable", "the cluster does not answer just now; try again")
    return S3Error("InternalError", "the cluster could not do it")
