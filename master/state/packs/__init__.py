"""Storage classes, and the packs into which they put the chunks of idle files."""
