"""Where releases up to 0.2.0 had `streamkeep.Admin`, which is in `admin_client`."""

from streamkeep.admin_client import Admin

__all__ = ["Admin"]
