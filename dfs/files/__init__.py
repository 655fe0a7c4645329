"""Files for programs that serve users: acting as a user, finding by id, small documents."""
