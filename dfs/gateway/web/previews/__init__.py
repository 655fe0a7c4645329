"""Thumbnails and rendered Markdown. Users' files are parsed only in confined worker processes."""
