"""Measures how the real controller scales and balances the modelled cluster of ``raylog.lab.model``."""
