"""The code that builds the programs and the container image."""
