"""What the property test does with each route of the web gateway, and each operation of S3."""

# These are asked for each file, and their answers are searched for markers.
READING = """
    GET /files; GET /files/{file_id}; GET /files/{file_id}/ancestors; GET /files/{file_id}/children;
    GET /files/{file_id}/download; GET /content/{path*}; GET /download; GET /metadata;
    GET /posix/stat; GET /posix/list; GET /posix/versions; GET /posix/xattrs; GET /posix/xattr;
    GET /posix/writable; GET /sync/delta; GET /search; GET /find; GET /posix/find; GET /recent;
    GET /files/{file_id}/thumbnail; GET /files/{file_id}/markdown; GET /files/{file_id}/document;
    GET /files/{file_id}/size; GET /files/{file_id}/comments; GET /files/{file_id}/keep; GET /trash;
    GET /files/{file_id}/versions; GET /kept/{kept_id}/download; GET /files/{file_id}/activity;
    GET /marks; GET /dav/{path*}; PROPFIND /dav/{path*}
"""
WRITING = "PUT /content/{path*}; DELETE /content/{path*}; PUT /dav/{path*}; DELETE /dav/{path*}"
# They find their files as those above do. tests/gateway/web/test_purposes.py tries them all.
ALIKE = """
    POST /files/upload/initiate; POST /files/upload/{upload_id}/complete;
    PUT /files/upload/{upload_id}/{index}; GET /files/upload/{upload_id};
    DELETE /files/upload/{upload_id}; PATCH /files/{file_id}; POST /files/{file_id}/children;
    PUT /files/{file_id}/children/{file_name}; POST /upload; POST /posix/mkdir; POST /posix/rename;
    POST /posix/unlink; POST /posix/rmdir; POST /posix/copy; PUT /posix/xattr; DELETE /posix/xattr;
    PUT /files/{file_id}/content; POST /files/{file_id}/share; POST /sync/pin; POST /sync/holders;
    POST /sync/versions; POST /sync/list; POST /sync/changes; POST /sync/wait; POST /sync/watch;
    POST /sync/fetch; POST /sync/read; POST /sync/outline; POST /sync/segments; POST /sync/uploads;
    POST /sync/uploads/piece; POST /sync/uploads/seal; POST /sync/batch; POST /sync/open;
    POST /sync/confirm; POST /sync/confirmed; POST /sync/erased; POST /files/{file_id}/comments;
    DELETE /files/{file_id}/comments/{id}; PUT /files/{file_id}/favourite;
    DELETE /files/{file_id}/favourite; POST /files/{file_id}/edit; GET /edits/{edit_id};
    POST /edits/{edit_id}; PUT /edits/{edit_id}/cursor; PUT /jobs/{uuid}; GET /jobs/{uuid};
    DELETE /jobs/{uuid}; GET /jobs/{uuid}/download; DELETE /files/{file_id}; DELETE /trash;
    DELETE /kept/{kept_id}; POST /kept/{kept_id}/restore; MKCOL /dav/{path*}; COPY /dav/{path*};
    MOVE /dav/{path*}; PROPPATCH /dav/{path*}; LOCK /dav/{path*}; UNLOCK /dav/{path*}
"""
# They show nothing of a bucket, or only what its owner has shared.
WITHOUT_FILES = """
    GET /posix; GET /openapi.json; GET /me; GET /people; GET /tokens; POST /tokens;
    DELETE /tokens/{token_id}; GET /sessions; DELETE /sessions/{session_id}; GET /s3-keys;
    POST /s3-keys; DELETE /s3-keys/{access_key}; POST /logout; GET /shares;
    PATCH /shares/{share_id};
    DELETE /shares/{share_id}; POST /markdown; GET /notices; POST /notices/seen; GET /teams;
    GET /favourites; OPTIONS /; OPTIONS /dav/{path*}; GET /; GET /static/{digest}/{name}
"""
PAGES = ("/login", "/invite/", "/account", "/admin", "/s/")

# Operations of S3, by the action that the model judges. Others are refused to all but the owner,
# since the drawn policies name no further action.
S3_TRIED = {
    "GetObject",
    "HeadObject",
    "GetObjectTagging",
    "ListObjects",
    "PutObject",
    "DeleteObject",
}
S3_ALIKE = {
    "HeadBucket",
    "DeleteObjects",
    "PostObject",
    "CreateMultipartUpload",
    "UploadPart",
    "CompleteMultipartUpload",
    "CreateBucket",
}


def listed(text):
    return [tuple(one.split()) for one in text.split(";")]
