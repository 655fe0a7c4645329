"""One HTTP/1.1 server on the network seam, with TLS, for the S3 gateway and the web gateway."""
