"""Logs each line of its input with a logging library, and then echoes it.

log_writer.py PATH LIBRARY OPTIONS_AS_JSON
"""

import json
import logging
import logging.handlers
import sys


def log_function(path, library, options):
    if library == "loguru":
        from loguru import logger

        logger.remove()
        logger.add(path, format="{message}", **options)
        return logger.info
    name = options.pop("name", None)
    handler = getattr(logging.handlers, library)(path, **options)
    if name:
        handler.namer = lambda default: path.removesuffix(".jsonl") + name.format(default.rpartition(".")[2])
    logging.basicConfig(handlers=[handler], format="%(message)s", level=logging.INFO)
    return logging.info


if __name__ == "__main__":
    log = log_function(sys.argv[1], sys.argv[2], json.loads(sys.argv[3]))
    for line in sys.stdin:
        log(line.strip())
        print(line, end="", flush=True)
