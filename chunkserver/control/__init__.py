"""The chunkserver's exchange with the leading master: registration, reports and commands."""
