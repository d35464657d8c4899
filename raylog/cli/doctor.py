"""``raylog doctor``: diagnoses problems in a cluster or bucket, and suggests commands that fix them."""

import asyncio
import os
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated, Final

import typer

from raylog.cli.options import Json, on_cluster, seconds_option
from raylog.cli.output import note, print_json, say, visible
from raylog.client.cluster import Cluster
from raylog.client.connection import DEFAULT_BOOTSTRAP_SERVER
from raylog.doctor.checks.branches import described, is_forgotten
from raylog.doctor.examine import examine
from raylog.doctor.facts import BucketFacts, ClusterFacts, Probe
from raylog.doctor.findings import Finding, Severity, command, count, quoted
from raylog.doctor.relay_facts import RelayNode, describe_probe
from raylog.model.errors import InvalidError

DoctorTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response from the cluster or, with --store, for each check of the "
        "bucket. Checks that time out are listed as not checked. The command fails if the cluster or bucket "
        "does not respond at all."
    ),
]
_FINDINGS_PER_CHECK_MAX: Final = 5
"""The maximum number of findings printed per check. A hundred lagging groups usually share one cause."""


@on_cluster(10, timeout_option=DoctorTimeout, any_kafka=True)
def doctor(
    cluster: Cluster,
    store: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="Check this bucket instead of a running cluster: s3://bucket/prefix, gs://…, az://… or a folder. "
            "--bootstrap-server, --property, --metrics and --seconds are then not used.",
        ),
    ] = None,
    metrics: Annotated[
        list[str] | None,
        typer.Option(
            metavar="URL",
            help="The URL of a node's /metrics endpoint. Repeat for each node. An empty value skips the checks that "
            "need metrics.",
            show_default="port 9404 of each broker",
        ),
    ] = None,
    seconds: Annotated[
        float,
        seconds_option(
            most_s=3600,
            help="How many seconds to observe the cluster for. Rates and error counts cover this period.",
        ),
    ] = 6,
    probe: Annotated[
        bool,
        typer.Option(
            "--probe",
            help="Also write records and read them back, in a temporary topic for each WAL class in use. If the "
            "cluster has a relay, measure its file system from each zone.",
        ),
    ] = False,
    strict: Annotated[
        bool,
        typer.Option(
            "--strict",
            help="Exit with status 1 even if there are only warnings. By default, only faults (problems that affect "
            "clients or data) cause that status.",
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Diagnose problems in a cluster or bucket, and suggest fixes.

    Each finding is a fault, a warning or a hint. A fault affects clients or data now, or will soon. A warning points to
    unnecessary cost or surprising behaviour. A hint points to a saving that has a price, such as latency.

    Exits with status 1 if there is a fault. Warnings affect the exit status only with --strict, and hints never do.

    If the controller does not respond, the doctor waits about a minute for it to restart, regardless of --timeout.
    If Ray's head is lost, it waits ten seconds for a standby controller to take over.
    """

    facts: BucketFacts | ClusterFacts
    probes: Sequence[Probe] = ()
    relay: Sequence[RelayNode] = ()
    if store is not None and probe:
        raise InvalidError("--probe needs a running cluster, and --store examines a bucket: give only one of them.")
    if store is not None:
        from raylog.client.facts.bucket import gather_bucket_facts

        facts = asyncio.run(gather_bucket_facts(store, cluster.timeout_s))
    else:
        from raylog.client.facts.cluster import gather_cluster_facts

        options = _options(cluster.bootstrap)
        facts = gather_cluster_facts(cluster, metrics=metrics, seconds=seconds, options=options, probe=probe)
        probes, relay = facts.probes, facts.relay
    findings = examine(facts)
    if json:
        branches = [asdict(branch) for branch in facts.branches]
        report = {"findings": list(map(asdict, findings)), "branches": branches, "unseen": list(facts.unseen)}
        if isinstance(facts, ClusterFacts) and facts.zone_costs:
            report["zone_traffic"] = list(map(asdict, facts.zone_costs))
        if relay:
            report["relay"] = list(map(asdict, relay))
        print_json(report | {"probes": list(map(asdict, probes))} if probe else report)
    else:
        for each in probes:
            if each.failed_step is None:
                say(f"The probe wrote and read back {count(each.partitions, 'record')} with {each.wal_name}.")
        for sentence in describe_probe(relay):
            say(sentence)
        _print(findings, facts.unseen)
        for branch in facts.branches:
            if not is_forgotten(branch):  # forgotten branches already appear in a finding
                note(f"The branch {quoted(branch.url)} {described(branch)}.")
    failing = {Severity.FAULT, Severity.WARNING} if strict else {Severity.FAULT}
    if any(finding.severity in failing for finding in findings):
        raise typer.Exit(1)


def _options(bootstrap: str) -> str:
    """Return the ``-b`` option to add to the commands that the doctor suggests, so that they reach the same cluster.

    The result is empty if ``bootstrap`` is already the default server.
    """

    usual = os.environ.get("RAYLOG_BOOTSTRAP_SERVER", DEFAULT_BOOTSTRAP_SERVER)
    return "" if bootstrap == usual else command("-b", bootstrap)


def _print(findings: Sequence[Finding], unseen: Sequence[str]) -> None:
    shown: Counter[str] = Counter()
    for finding in findings:
        shown[finding.check] += 1
        if shown[finding.check] <= _FINDINGS_PER_CHECK_MAX:
            colour = typer.colors.RED if finding.severity == "fault" else typer.colors.YELLOW
            typer.secho(f"{finding.severity}: ", fg=colour, bold=True, nl=False)
            typer.secho(visible(finding.what), bold=True)
            for line in (finding.evidence, finding.advice, finding.command and f"$ {finding.command}"):
                if line:
                    say(f"  {line}")
            say()
    more = sum(number - _FINDINGS_PER_CHECK_MAX for number in shown.values() if number > _FINDINGS_PER_CHECK_MAX)
    if more:
        say(f"{more:,} more similar findings are not shown: use --json to see them all.")
    if not findings:
        say("Nothing that was checked needs attention." if unseen else "Nothing needs attention.")
    sys.stdout.flush()
    for sentence in unseen:
        note(f"Not checked: {sentence}")
