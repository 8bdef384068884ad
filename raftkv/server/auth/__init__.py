"""Authentication: tokens, logins and the principal of a request."""
