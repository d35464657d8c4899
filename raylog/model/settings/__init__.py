"""Defines and validates Kafka's and Raylog's settings, and reads the files that hold them."""
