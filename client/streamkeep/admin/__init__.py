"""The admin client and its helpers, for managing topics, groups, transactions, access and the cluster."""
