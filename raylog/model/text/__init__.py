"""Parses the text that users supply: files, paths, URLs, addresses and patterns."""
