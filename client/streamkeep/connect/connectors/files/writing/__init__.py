"""From records to files: names, columns and formats. The objects sink uses this package too."""
