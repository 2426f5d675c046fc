"""Gives the tables and joins of a starting task the rows that a change of the program has left out."""
