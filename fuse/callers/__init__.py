"""The programs that send requests to a mount: their credentials, and whether they are dying."""
