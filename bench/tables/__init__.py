"""Measures how fast topics become Iceberg tables. Each part's module describes its method."""
