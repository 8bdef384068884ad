"""Search for failing seeds: scenario generation, campaigns and shrinking."""
