"""Ways to win a challenge that differ from its solution."""

UNPLANNED = {
    "etcd/2": "step Bob; step Ann; run",
    "etcd/4": "step Bob; delay Bob; arrive Bob; run",
    "watches/2": "step Cache; step Admin; step Admin; step Admin; step Cache",
    "watches/4": "step Admin; step Admin; cut Cache; compact; run",
    "leases/2": "cut Web; wait; reconnect Web; wait",
    "locks/2": "step Ann; step Bob; step Ann; pause Ann; wait; step Bob; step Bob; step Bob; run",
    "controllers/2": "step User; step Controller; crash Controller; run",
    "controllers/3": "step Machine; step Controller; step Machine; run",
    "controllers/own-writes": "run",
    "controllers/same-name": "step Controller; step User; step User; run",
}
