"""Measure the CPU time of many clients with small batches: ``python -m bench.fleet``.

bench/README.md describes the method.
"""
