"""Judges a series of events against a rate."""


def largest_burst(times_s, per_s):
    """Return the largest number by which the events of any interval exceed the rate times its length."""
    burst, lowest = 0, float("inf")
    for count, time_s in enumerate(sorted(times_s)):
        lead = count - per_s * time_s
        lowest = min(lowest, lead)
        burst = max(burst, 1 + lead - lowest)
    return burst
