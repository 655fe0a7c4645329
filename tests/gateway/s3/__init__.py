"""The S3 gateway, mostly by Amazon's own SDK against a real cluster."""
