"""The subcommands of streamctl, with one module or package for each, such as `topic`.

Slow imports are made inside functions, so that `--help` stays fast.
"""
