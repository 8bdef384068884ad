"""The kinds of system under test. Each supplies nodes, links, clients and checks of its own."""
