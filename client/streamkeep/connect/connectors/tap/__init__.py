"""Singer taps and Airbyte sources, run as child processes. See docs/connect-tap.md."""
