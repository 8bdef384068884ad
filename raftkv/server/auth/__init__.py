"""Authentication: tokens, logins and the principal of a request. Users and roles are in ``state.auth``."""
