"""The test lab: simulator, chaos harness, history checkers and local clusters. The store never imports it."""
