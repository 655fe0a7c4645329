"""Who sends an S3 request, and whether it is permitted: keys, signatures, ACLs and policies."""
