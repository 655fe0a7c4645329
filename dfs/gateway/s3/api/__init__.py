"""S3's operations: `routing` picks a handler in `*_calls` or `listings`; `store` does the work."""
