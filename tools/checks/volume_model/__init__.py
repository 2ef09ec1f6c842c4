"""The parts of tools/checks/check-volumes."""
