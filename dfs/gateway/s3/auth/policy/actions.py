"""The actions that a policy may name, and the kind of resource on which each is checked.

They include actions of Amazon and MinIO for features that dfs lacks, since nobody can do those.
"""

from collections.abc import Mapping
from enum import StrEnum

from dfs.gateway.s3.auth.policy.operators import matches


class Target(StrEnum):
    OBJECT = "objects, such as arn:aws:s3:::BUCKET/*"
    BUCKET = "a bucket, such as arn:aws:s3:::BUCKET"
    SERVICE = "the Resource *"


_OF_OBJECTS = """
    AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectTagging
    DeleteObjectVersion DeleteObjectVersionTagging GetObject GetObjectAcl GetObjectAttributes
    GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectTorrent GetObjectVersion
    GetObjectVersionAcl GetObjectVersionAttributes GetObjectVersionForReplication
    GetObjectVersionTagging GetObjectVersionTorrent InitiateReplication ListMultipartUploadParts
    ObjectOwnerOverrideToBucketOwner PutObject PutObjectAcl PutObjectLegalHold PutObjectRetention
    PutObjectTagging PutObjectVersionAcl PutObjectVersionTagging ReplicateDelete ReplicateObject
    PutObjectFanOut ReplicateTags RestoreObject UpdateObjectEncryption
    DeleteObjectAnnotation GetObjectAnnotation ListObjectAnnotations PutObjectAnnotation
"""
_OF_BUCKETS = """
    CreateBucket DeleteBucket DeleteBucketPolicy DeleteBucketWebsite ForceDeleteBucket
    GetBucketLocation GetBucketPolicyStatus ListBucket ListBucketMultipartUploads
    ListBucketVersions ListenBucketNotification ResetBucketReplicationState
    HeadBucket ListTagsForResource TagResource UntagResource
    CreateBucketMetadataTableConfiguration DeleteBucketMetadataTableConfiguration
    GetBucketMetadataTableConfiguration UpdateBucketMetadataAnnotationTableConfiguration
    UpdateBucketMetadataInventoryTableConfiguration UpdateBucketMetadataJournalTableConfiguration
"""
_SETTINGS = """
    AccelerateConfiguration AnalyticsConfiguration BucketAcl BucketCORS BucketLogging
    BucketNotification BucketObjectLockConfiguration BucketOwnershipControls BucketPolicy
    BucketPublicAccessBlock BucketRequestPayment BucketTagging BucketVersioning BucketWebsite
    EncryptionConfiguration IntelligentTieringConfiguration InventoryConfiguration
    LifecycleConfiguration MetricsConfiguration ReplicationConfiguration BucketAbac
"""
_OF_SERVICE = """
    s3:GetAccountPublicAccessBlock s3:ListAccessPoints s3:ListAllMyBuckets s3:ListenNotification
    s3:PutAccountPublicAccessBlock sts:AssumeRole s3:CreateAccessPoint s3:DeleteAccessPoint
    s3:DeleteAccessPointPolicy s3:GetAccessPoint s3:GetAccessPointPolicy s3:PutAccessPointPolicy
    s3:CreateJob s3:DescribeJob s3:ListJobs s3:UpdateJobPriority s3:UpdateJobStatus
"""

TARGETS: Mapping[str, Target] = {
    **{f"s3:{name}": Target.OBJECT for name in _OF_OBJECTS.split()},
    **{f"s3:{name}": Target.BUCKET for name in _OF_BUCKETS.split()},
    **{f"s3:{verb}{name}": Target.BUCKET for name in _SETTINGS.split() for verb in ("Get", "Put")},
    **dict.fromkeys(_OF_SERVICE.split(), Target.SERVICE),
}
LISTINGS = ("s3:ListBucket", "s3:ListBucketMultipartUploads", "s3:ListBucketVersions")


def meant_by(pattern: str) -> list[str]:
    return [action for action in TARGETS if matches(pattern, action, fold=True)]
