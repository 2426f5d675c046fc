"""`streamctl mirror`: manage mirror links, each of which copies topics from one cluster to another."""
