"""The entry point of the `streamctl` script. It reports missing dependencies without a traceback."""

from __future__ import annotations

import atexit
import gc
import sys

from streamkeep_local.extras import install_command


def main() -> None:
    """Run the command line. Exits with 1 if the [cli] extra is missing, and 130 on Ctrl-C during imports."""
    # The garbage collection at interpreter exit would take a fifth of a short command's time.
    atexit.register(gc.freeze)
    try:
        from streamctl.main import main as run
    except ModuleNotFoundError as error:
        if error.name != "click":
            raise
        sys.exit(f"streamctl needs the extra 'cli': {install_command('cli,server')}")
    except KeyboardInterrupt:
        sys.exit(130)
    run()
