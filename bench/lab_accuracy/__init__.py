"""Compares ``raylog lab simulate`` with the full simulation and with real Ray. bench/README.md describes the method."""
