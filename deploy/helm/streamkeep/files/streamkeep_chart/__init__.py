"""The programs that the Helm chart runs as jobs, in the image of the servers."""
