"""What the SDK takes from the user's program: numbers, functions, references to secrets, and signals."""
