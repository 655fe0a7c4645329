"""What a share lets a person see and do, and what has to end or change together with it."""
