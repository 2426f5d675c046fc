"""The comparison of a link's two clusters, which is behind its status and every command's verdict."""
