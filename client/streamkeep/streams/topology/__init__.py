"""From the steps that a program declares to tasks and topics. Pure."""
