"""This broker's replicas: their roles, high watermarks and ISRs, and their reports to the coordinators."""
