"""The calls of S3: requests are parsed and answered here, and `store` does the work."""
