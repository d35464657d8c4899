"""Upload numbers in both layouts that a bucket can hold."""

from random import Random

from raylog.storage.upload import upload_number


def stored_upload_number(now_ms: int, rng: Random, *, is_spread: bool) -> int:
    """Without ``is_spread``, the number has no lane, as before metadata version 8."""
    return upload_number(now_ms, rng) if is_spread else now_ms << 21 | rng.getrandbits(21)
