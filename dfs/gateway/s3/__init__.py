"""S3 on the files of a cluster: a stateless gateway on `dfs.client`. Any number of them can run.

- `server` accepts connections, and `gateway` takes each request through the packages below.
- `auth` checks signatures and permissions.
- `api` finds the operation, parses the request and builds the response.
- `store` keeps buckets, objects, versions and uploads as files, and its own data in `/.dfs-s3`.
"""
