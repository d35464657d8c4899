"""``raylog cost estimate`` compares a workload's monthly cost on Raylog and other systems."""

import math
from contextlib import suppress
from dataclasses import asdict, replace
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from raylog.cli.cost_show import show
from raylog.cli.options import Cloud, CloudRegion, Json, Prices, seconds_of
from raylog.cli.output import note, print_json, print_table, say
from raylog.costs.bill import Bill, Load, causes_as_json
from raylog.costs.prices import SHIPPED, Arch, PriceFile, Region, load
from raylog.model.errors import InvalidError
from raylog.model.text.quantities import parse_rate_bytes_s, parse_size_bytes, require_rate_unit
from raylog.model.wal_kinds import EXAMPLE_WAL_URLS, WAL_KINDS

if TYPE_CHECKING:
    from raylog.costs.cold import ColdRule
    from raylog.costs.needs import Setup
    from raylog.storage.wals.wal_class import WalClass


cost = typer.Typer(help="Estimate the monthly cost of a workload or a running cluster.", no_args_is_help=True)
_AUTO_COMMIT_S: Final = 5
"""The clients' default ``auto.commit.interval.ms``."""


def _compression(text: str | float) -> float:
    """Parse the compressed size as a fraction, which may be written as a ratio such as 4:1."""
    before, is_ratio, after = str(text).partition(":")
    try:
        return float(after) / float(before) if is_ratio else float(before)
    except ValueError, ZeroDivisionError:
        raise typer.BadParameter(f"'{text}' is not a fraction or a ratio: write it as 0.25 or 4:1.") from None


def _arch(text: str) -> Arch:
    try:
        return Arch(text)
    except ValueError:
        raise typer.BadParameter(f"'{text}' is not a CPU architecture: write x86 or arm.") from None


@cost.command()
def estimate(
    write: Annotated[
        str,
        typer.Option(metavar="SIZE/s", help="Peak produce throughput after compression, such as 300MiB/s or 5TB/day."),
    ],
    average: Annotated[
        str | None,
        typer.Option(
            metavar="SIZE/s",
            help="Average produce throughput over the month, after compression, such as 100MiB/s.",
            show_default="same as --write",
        ),
    ] = None,
    fanout: Annotated[
        float,
        typer.Option(
            min=0,
            metavar="N",
            help="How many times each record is read, which is usually the number of consumer groups.",
        ),
    ] = 2,
    retention: Annotated[
        str, typer.Option(metavar="TIME", help="How long records are kept, such as 72h, 7d or 6months.")
    ] = "72h",
    zones: Annotated[
        int,
        typer.Option(min=1, max=10, metavar="N", help="The number of availability zones that clients and nodes span."),
    ] = 3,
    compression: Annotated[
        float,
        typer.Option(
            parser=_compression,
            metavar="SHARE",
            help="The records' compressed size as a fraction of their uncompressed size, or a ratio: 0.25 or 4:1. "
            "It affects only the fees of vendors that bill uncompressed bytes.",
        ),
    ] = 0.2,
    wal: Annotated[
        str,
        typer.Option(
            metavar="KIND",
            help="The type of write-ahead log (WAL) to assume for Raylog: object (the bucket itself), file (a "
            "volume), zones (a bucket in each of three zones), or a WAL URL with parameters, such as "
            "'object:?interval_ms=1000'.",
        ),
    ] = "object",
    file_system: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="The regional file system that holds a file WAL and the relay: openzfs (FSx for OpenZFS Multi-AZ), "
            "efs (EFS with provisioned throughput), efs-elastic, or another from the price file.",
            show_default="none",
        ),
    ] = None,
    relay: Annotated[
        bool, typer.Option("--relay", help="Assume that records cross zones through that file system.")
    ] = False,
    partitions: Annotated[
        int, typer.Option(min=1, max=10**7, metavar="N", help="The number of partitions that receive writes.")
    ] = 1000,
    batch: Annotated[
        str, typer.Option(metavar="SIZE", help="The mean size of a producer's batch, compressed.")
    ] = "64KiB",
    consumers: Annotated[
        int | None,
        typer.Option(
            min=0,
            max=10**7,
            metavar="N",
            help="The number of consumers in all groups together. Adds their idle fetches, heartbeats and commits to "
            "Raylog's estimate.",
            show_default="not counted",
        ),
    ] = None,
    commits: Annotated[
        str | None,
        typer.Option(
            metavar="N/s",
            help="The offset commits of all consumers together, such as 500/s.",
            show_default=f"one every {_AUTO_COMMIT_S} s for each of --consumers",
        ),
    ] = None,
    keep_deleted: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="How long Raylog's bucket retains deleted objects (versioning, soft deletion or branch history), "
            "such as 7d.",
            show_default="not at all",
        ),
    ] = None,
    cold_after: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="The age at which a lifecycle rule moves Raylog's records to a cheaper storage class with instant "
            "access, such as 30d.",
            show_default="never",
        ),
    ] = None,
    cold_reads: Annotated[
        float,
        typer.Option(
            metavar="SHARE",
            help="The fraction of the consumed bytes that is older than --cold-after, and so incurs retrieval fees: "
            "0.05 means 5%.",
        ),
    ] = 0,
    machine: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="The instance type to assume for Raylog and the other systems, such as r6i.xlarge. It must be in the "
            "price file (see --prices).",
            show_default="the cheapest for each system",
        ),
    ] = None,
    arch: Annotated[
        Arch | None,
        typer.Option(
            parser=_arch,
            metavar="NAME",
            help="Price every system on machines of this CPU architecture: x86 or arm.",
            show_default="both",
        ),
    ] = None,
    gateways: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=1000,
            metavar="N",
            help="The number of gateway processes to assume on each Raylog node.",
            show_default="as for raylog start",
        ),
    ] = None,
    leaders: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=1000,
            metavar="N",
            help="The number of leader processes to assume on each Raylog node.",
            show_default="as for raylog start",
        ),
    ] = None,
    provider: Cloud = "aws",
    region: CloudRegion = None,
    prices: Prices = None,
    explain: Annotated[
        bool, typer.Option("--explain", help="Show the quantities, prices and assumptions behind each figure.")
    ] = False,
    json: Json = False,
) -> None:
    """Estimate a workload's monthly cost on Raylog, AutoMQ, WarpStream and Apache Kafka."""
    from raylog.costs.needs import Setup, compare, dollars_range
    from raylog.costs.peers import IGNORED, published
    from raylog.costs.sizing import Processes

    if not 0 < compression <= 1:
        raise InvalidError(
            f"--compression is {compression:g}: specify a fraction above 0 and at most 1, such as 0.25 for 4:1 "
            "compression."
        )
    if not math.isfinite(fanout):
        raise InvalidError(f"--fanout is {fanout}: specify how many times each record is read, such as 2.")
    peak_mib_s = _rate(write, "--write")
    average_mib_s = peak_mib_s if average is None else _rate(average, "--average")
    if average_mib_s > peak_mib_s:
        raise InvalidError(f"--average {average} is above --write {write}: --write must be the peak throughput.")
    asked = Load(
        peak_mib_s=peak_mib_s,
        average_mib_s=average_mib_s,
        fanout=fanout,
        retention_s=seconds_of(retention, "--retention"),
        zones=zones,
        compression=compression,
    )
    price_file = load(prices or SHIPPED)
    place = price_file.region(provider, region)
    if machine is not None:
        place = replace(place, machines=(place.machine(machine),))
    if arch is not None:
        place = place.on(arch)
    setup = Setup(
        partitions=partitions,
        batch_bytes=_batch_bytes(batch),
        keep_deleted_s=0.0 if keep_deleted in (None, "0") else seconds_of(keep_deleted, "--keep-deleted"),
        processes=Processes(gateways=gateways, leaders=leaders),
        cold=_cold_rule(cold_after, cold_reads, asked),
        file_system=file_system and place.file_system(file_system).key,
        relay=relay,
        consumers=consumers,
        commits_hz=_commits_hz(commits, consumers),
    )
    bills = compare(asked, place, price_file.warpstream, _wal(wal), setup)
    totals, spread = published(asked, place), dollars_range(asked, place, _wal(wal), setup)
    if json:
        given = {name: value for name, value in asdict(setup).items() if value is not None and value is not False}
        return print_json(
            _as_json(asked, price_file, place, bills, totals)
            | {"setup": given, "raylog_dollars_month_range": spread and [round(each, 2) for each in spread]}
        )
    _print_bills(bills, totals, published(asked, place, with_fee=False))
    if explain:
        _print_reasons(bills)
    _note_machines(bills, asked, place, price_file, _wal(wal), setup)
    _note_file_systems(bills[0], asked, place, _wal(wal), setup)
    for warning in bills[0].need.warnings:
        note(warning)
    if spread is not None:
        low, high = map(_dollars, spread)
        note(f"The spread of the benchmarks' results puts Raylog's total between ${low} and ${high}.")
    note(IGNORED)
    note(f"List prices of {place.name}, {place.as_of}, from {price_file.path}.")
    if not explain:
        note("Add --explain to see how each figure is calculated.")


def _note_machines(
    bills: list[Bill], load: Load, region: Region, prices: PriceFile, wal: WalClass, setup: Setup
) -> None:
    """Name Raylog's machines. If any system is priced on Arm, add the totals on x86, on which Raylog was measured."""
    from raylog.costs.needs import compare

    own = bills[0].need
    note(f"Raylog: {own.nodes} x {own.machine.name} with {own.settings}.")
    if on_arm := [bill.need.system for bill in bills if bill.need.machine.is_arm]:
        note(f"Priced on Arm machines: {', '.join(on_arm)}. Raylog has been measured only on x86.")
        with suppress(InvalidError):  # no x86 machine is allowed, or none can handle the load
            on_x86 = compare(load, region.on(Arch.X86), prices.warpstream, wal, setup)
            totals = ", ".join(f"{bill.need.system} ${_total(bill)}" for bill in on_x86)
            note(f"Totals with --arch x86: {totals}.")


def _note_file_systems(own: Bill, load: Load, region: Region, wal: WalClass, setup: Setup) -> None:
    from raylog.costs.needs import cheapest

    if own.need.file_system is None:
        return
    note(f"File system: {own.need.file_system}.")
    for other in region.file_systems:
        if other.key != setup.file_system:
            total = cheapest(load, region, wal, replace(setup, file_system=other.key)).dollars
            note(f"On {other.name} (--file-system {other.key}), Raylog's total is ${_dollars(total)}.")


def _commits_hz(text: str | None, consumers: int | None) -> float | None:
    if text is None:
        return None if consumers is None else consumers / _AUTO_COMMIT_S
    with suppress(ValueError):
        if 0 <= (commits_hz := float(text.removesuffix("/s"))) < math.inf:
            return commits_hz
    raise InvalidError(f"'{text}' is not a rate for --commits: write the commits of all consumers as 500/s.")


def _cold_rule(after: str | None, read_share: float, load: Load) -> ColdRule | None:
    from raylog.costs.cold import DAY_S, ColdRule

    if not 0 <= read_share <= 1:
        raise InvalidError(f"--cold-reads is {read_share:g}: specify a fraction from 0 to 1, such as 0.05 for 5%.")
    if after is None:
        if read_share:
            raise InvalidError("--cold-reads needs the age at which records move: add --cold-after, such as 30d.")
        return None
    after_s = seconds_of(after, "--cold-after")
    if after_s % DAY_S:
        raise InvalidError(f"--cold-after is {after}, but lifecycle rules count whole days: write it as 30d.")
    if after_s >= load.retention_s:
        raise InvalidError(
            f"Records expire before --cold-after {after} would move them: specify a longer --retention, or omit "
            "--cold-after."
        )
    return ColdRule(after_s=after_s, read_share=read_share)


def _print_bills(bills: list[Bill], totals: dict[str, int], without_fee: dict[str, int]) -> None:
    rows = [
        [line.cause, *(_dollars(bill.lines[number].dollars) for bill in bills)]
        for number, line in enumerate(bills[0].lines)
    ]
    rows.append(["total", *map(_total, bills)])
    if totals:
        known = [totals.get(bill.need.system) for bill in bills]
        rows.append(["published by AutoMQ", *("-" if total is None else _dollars(total) for total in known)])
        rows.append(["difference from published", *map(_difference, bills, known)])
        own = [without_fee.get(bill.need.system) for bill in bills]
        rows.append(["published, without fee", *("-" if total is None else _dollars(total) for total in own)])
    rows.insert(0, ["$ a month", *(bill.need.system for bill in bills)])
    widths = [0, *(max(len(row[number]) for row in rows) for number in range(1, len(rows[0])))]
    head, *cells = [[cell.rjust(width) for cell, width in zip(row, widths, strict=True)] for row in rows]
    print_table(head, cells)


def _print_reasons(bills: list[Bill]) -> None:
    print_table(
        ("system", "cause", "amount and price"),
        [(bill.need.system, line.cause, line.basis) for bill in bills for line in bill.lines if line.dollars != 0],
    )
    for bill in bills:
        say(f"{bill.need.system}:")
        for assumption in bill.need.assumptions:
            say(f"- {assumption}")
    say()


def _difference(bill: Bill, published: int | None) -> str:
    if published is None:
        return "-"
    return f"{round(bill.dollars) / published - 1:+.1%}" if bill.is_whole else "without fee"


def _as_json(
    load: Load, prices: PriceFile, region: Region, bills: list[Bill], totals: dict[str, int]
) -> dict[str, Any]:
    return {
        "load": asdict(load),
        "prices": {"file": str(prices.path), "as_of": region.as_of, "region": region.name},
        "systems": [
            {
                "system": bill.need.system,
                "dollars_month": round(bill.dollars, 2),
                "is_whole": bill.is_whole,
                "published_dollars_month": totals.get(bill.need.system),
                "nodes": bill.need.nodes,
                "machine": bill.need.machine.name,
                "settings": bill.need.settings,
                "causes": causes_as_json(bill.lines, digits=2),
                "assumptions": [*bill.need.assumptions, *bill.need.warnings],
            }
            for bill in bills
        ],
    }


def _total(bill: Bill) -> str:
    return _dollars(bill.dollars) + ("" if bill.is_whole else " + fee")


def _dollars(amount: float | None) -> str:
    return "not known" if amount is None else f"{amount:,.0f}"


def _batch_bytes(text: str) -> int:
    if size_bytes := parse_size_bytes(text):
        if text.isdigit() and size_bytes < 1024:
            raise InvalidError(f"--batch {text} has no unit: write {text}KiB, or {text}B for bytes.")
        return size_bytes
    raise InvalidError(f"'{text}' is not a size for --batch: write it as 16KiB, with B, kB, KiB, MB or MiB.")


def _rate(text: str, option: str) -> float:
    """Parse a throughput and return it in MiB per second."""
    require_rate_unit(text, option)
    if (bytes_s := parse_rate_bytes_s(text) or 0) < 1:
        raise InvalidError(f"'{text}' is not a rate for {option}: write it as 300MiB/s, 100MB/s, 1Gbit/s or 5TB/day.")
    return bytes_s / (1 << 20)


def _wal(text: str) -> WalClass:
    from raylog.storage.wals.wal_class import parse_wal_class

    if text not in EXAMPLE_WAL_URLS and ":" not in text:
        kinds = f"{', '.join(WAL_KINDS[:-1])} or {WAL_KINDS[-1]}"
        raise InvalidError(f"'{text}' is not a WAL: write {kinds}, or a URL such as 'object:?interval_ms=1000'.")
    return parse_wal_class("wal", EXAMPLE_WAL_URLS.get(text, text))


cost.command()(show)
