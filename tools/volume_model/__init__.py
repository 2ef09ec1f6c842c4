"""The parts of tools/check-volumes."""
