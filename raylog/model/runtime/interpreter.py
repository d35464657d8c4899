"""Gives compiled modules access to the interpreter's thread switching. This module must not be compiled."""


def let_other_threads_run() -> None:
    """Release the GIL if another thread is waiting for it.

    The interpreter does that whenever it enters a function. Compiled code never does, so a long compiled loop in a
    thread would stall the event loop.
    """
