"""The keys that a Condition may test, in lower case. `policy_context` gives them values."""

LOCK = "x-amz-object-lock-"
OF_OBJECT = (  # headers that describe a new object
    "x-amz-acl",
    "x-amz-grant-read",
    "x-amz-grant-write",
    "x-amz-grant-read-acp",
    "x-amz-grant-write-acp",
    "x-amz-grant-full-control",
    f"{LOCK}mode",
    f"{LOCK}legal-hold",
    f"{LOCK}retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
)
OF_REQUEST = (
    "if-match",
    "if-none-match",
    "x-amz-content-sha256",
    "x-amz-metadata-directive",
    "x-amz-object-ownership",
)
IN_QUERY = ("prefix", "delimiter", "max-keys")
PRESENT = frozenset(f"s3:{name}" for name in (*OF_OBJECT, *OF_REQUEST, *IN_QUERY)) | {
    "aws:currenttime",
    "aws:epochtime",
    "aws:principalisawsservice",
    "aws:principaltype",
    "aws:referer",
    "aws:securetransport",
    "aws:sourceip",
    "aws:useragent",
    "aws:userid",
    "aws:username",
    "aws:viaawsservice",
    "s3:authtype",
    "s3:object-lock-legal-hold",
    "s3:object-lock-mode",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-retain-until-date",
    "s3:objectcreationoperation",
    "s3:requestobjecttagkeys",
    "s3:signatureage",
    "s3:signatureversion",
    "s3:tlsversion",
    "s3:versionid",
    "s3:x-amz-copy-source",
}
# These concern Amazon's own networks, organizations and services; no request has them.
ALWAYS_MISSING = frozenset(
    f"aws:{name}"
    for name in (
        "federatedprovider",
        "multifactorauthage",
        "multifactorauthpresent",
        "principalorgid",
        "principalorgpaths",
        "principalservicename",
        "sourceaccount",
        "sourcearn",
        "sourceorgid",
        "sourceorgpaths",
        "sourcevpc",
        "sourcevpce",
        "vpcsourceip",
    )
)
WITH_TAG = ("s3:existingobjecttag/", "s3:requestobjecttag/")
