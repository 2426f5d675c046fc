"""`streamctl demo`: stream a month of flight records, kill a broker halfway, and check that none is lost."""
