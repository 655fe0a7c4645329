"""S3 on the files of a cluster: a stateless gateway on `dfs.client`. Any number of them can run.

- `server` accepts connections, and `http` reads their requests.
- `signing` finds out who has sent a request, and `access` what the user may do.
- `calls` finds the operation. The modules named `*_calls` and `listings` answer it, on top of
  `buckets`, `objects`, `uploads` and `versions`.
- `documents` stores in `/.dfs-s3` what has to be remembered beside the files.
"""
