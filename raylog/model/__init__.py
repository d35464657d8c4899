"""The vocabulary that all of Raylog shares. It imports nothing from the other packages.

The modules in this folder define the values that roles and clusters exchange: ids, errors, the routing table, admin
requests, ACLs, credentials, quotas, load reports, zones, limits and the cluster's configuration. Everything else
belongs in a subpackage:

- ``settings`` defines and validates the settings of brokers, topics, groups and listeners, and reads their files.
- ``runtime`` wraps the process's environment: time, tasks, logs, metrics and the operating system.
- ``text`` parses the text that users supply: files, paths, URLs, addresses and patterns.
"""
