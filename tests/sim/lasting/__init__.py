"""The last phase of some unscripted runs, with clients that carry on where the others start afresh or stop.

They keep their identity after a timeout, their producer epoch for many transactions, and their transactions open while
a topic is deleted. Only such clients notice a late request or marker. They need long stretches of progress, so the
phase draws its own, milder faults.
"""
