"""Wraps the process's environment: time, tasks, logs, metrics and the operating system. It knows nothing of Kafka."""
