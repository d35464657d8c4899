"""Monthly cost estimates for Raylog, and for other systems under the same load (``raylog cost``).

``prices`` reads the cloud providers' list prices. ``needs`` computes the resources that Raylog needs for a load, using
``traffic``, ``sizing``, ``cold``, ``file_systems`` and the coefficients in ``measured``. ``peers`` does the same for
other systems. ``bill`` prices those resources with one formula for all systems. ``running`` estimates a running
cluster's cost from its counters. bench/cost-model.md lists the sources.
"""
