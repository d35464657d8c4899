"""The limits of the relay between zones."""

from dataclasses import dataclass

from raylog.model.limits.units import KIB, MIB


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayLimits:
    """Limits of the relay, which passes records between zones through files: see docs/internals/zones.md."""

    ring_bytes: int = 128 * MIB
    """Size of the file that each gateway and leader process writes. A connection keeps up to half as much in memory
    until its peer has read it, and uses the socket beyond that."""
    chunk_bytes_min: int = 4 * KIB
    """Minimum size of the requests or responses that a connection relays together. Less goes over the socket. A
    quarter of this suffices while a gateway works in rounds."""
    write_bytes_max: int = 1020 * KIB
    """Maximum size up to which requests or responses share a write. Above its ``wsize``, NFS needs more round trips."""
    read_ahead_bytes_max: int = 4 * MIB
    """Maximum number of bytes that a connection reads before it handles them."""

    @property
    def round_chunk_bytes_min(self) -> int:
        """Replaces ``chunk_bytes_min`` while a gateway works in rounds."""
        return self.chunk_bytes_min // 4

    @property
    def call_bytes(self) -> int:
        """The number of bytes that cost about as much to read as a further call does."""
        return 12 * self.chunk_bytes_min
