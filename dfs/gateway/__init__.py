"""The gateways, which serve the files over HTTP: `s3` and `web`. They never import each other."""
