"""Does what a connector's error or notice says, as a user would: from its words alone."""


def follow(copy, error):
    return None
