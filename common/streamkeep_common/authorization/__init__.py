"""What ACLs and quotas mean. Pure; `streamkeep_common.access` applies them to calls."""
