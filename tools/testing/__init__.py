"""The implementation of tools/test. stages.py is the table of stages, and runner.py runs them."""
