"""Reports which readers retention is about to overtake, and which ones it waits for."""
