"""``raylog cost``: the table, JSON output for scripts, and invalid input."""

import json
import re
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from raylog.costs.prices import load


@pytest.mark.long
def test_the_published_comparison_is_shown_beside_raylog(cli: Any) -> None:
    outcome = cli("cost", "estimate", "--write", "300MiB/s", "--fanout", "2", "--retention", "72h", "--zones", "3")
    assert outcome.code == 0
    head, *rows = [line.split() for line in outcome.out.splitlines() if line.strip() and "─" not in line]
    assert head == ["$", "a", "month", "Raylog", "AutoMQ", "WarpStream", "Apache", "Kafka"]
    assert ["published", "by", "AutoMQ", "-", "21,804", "24,161", "103,195"] in rows
    assert ["published,", "without", "fee", "-", "4,427", "5,566", "103,195"] in rows
    assert "Add --explain" in outcome.err


@pytest.mark.long
def test_json_has_the_load_and_a_breakdown_that_adds_up_to_each_total(cli: Any) -> None:
    outcome = cli("cost", "estimate", "--write", "1GiB/s", "--average", "300MiB/s", "--retention", "3d", "--json")
    seen = json.loads(outcome.out)
    assert seen["load"] == {
        "peak_mib_s": 1024.0,
        "average_mib_s": 300.0,
        "fanout": 2.0,
        "retention_s": 259_200.0,
        "zones": 3,
        "compression": 0.2,
    }
    low, high = seen["raylog_dollars_month_range"]
    assert low < seen["systems"][0]["dollars_month"] < high
    for system in seen["systems"]:
        assert system["assumptions"]
        parts = [cause["dollars_month"] or 0 for cause in system["causes"]]
        assert sum(parts) == pytest.approx(system["dollars_month"], abs=0.05)


@pytest.mark.long
@pytest.mark.parametrize(("provider", "region"), [("gcp", "us-east1"), ("azure", "eastus")])
def test_each_cloud_has_prices_and_their_date(cli: Any, provider: str, region: str) -> None:
    outcome = cli("cost", "estimate", "--write", "300MiB/s", "--provider", provider)
    assert outcome.code == 0
    assert f"List prices of {provider} {region}, 202" in outcome.err
    assert "published by AutoMQ" not in outcome.out


@pytest.mark.long
@pytest.mark.parametrize(("rate", "mib_s"), [("0.5MiB/s", 0.5), ("1.5 GiB", 1536), ("1048576B/s", 1)])
def test_a_rate_may_be_a_fraction(cli: Any, rate: str, mib_s: float) -> None:
    outcome = cli("cost", "estimate", "--write", rate, "--machine", "r6i.xlarge", "--json")
    assert json.loads(outcome.out)["load"]["peak_mib_s"] == mib_s


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "found"),
    [
        ("--write 300MiB/s --partitions 1", "partitions instead of 1."),
        ("--write 300MiB/s --partitions 100", None),
        ("--write 3MiB/s --partitions 1", None),
        ("--write 1MiB/s --batch 16384", None),
    ],
)
def test_a_likely_mistake_is_pointed_out(cli: Any, options: str, found: str | None) -> None:
    err = cli("cost", "estimate", "--machine", "r6i.xlarge", *options.split()).err
    assert found in err if found else "Warning" not in err and "has no unit" not in err


def test_explain_shows_quantities_prices_and_assumptions(cli: Any) -> None:
    out = cli("cost", "estimate", "--write", "300MiB/s", "--machine", "r6i.xlarge", "--explain").out
    assert "28 x r6i.xlarge, $0.252 an hour each" in out
    assert "- Each record has three replicas" in out
    assert "A NAT gateway would add $1" in out


@pytest.mark.long
def test_setup_options_affect_raylogs_estimate(cli: Any) -> None:
    def raylog(*options: str) -> dict[str, Any]:
        return json.loads(cli("cost", "estimate", "--write", "30MiB/s", "--json", *options).out)["systems"][0]

    usual = raylog()["dollars_month"]
    assert raylog("--keep-deleted", "0")["dollars_month"] == usual
    for options in (["--keep-deleted", "1d"], ["--batch", "8KiB"], ["--machine", "r6i.4xlarge"]):
        assert raylog(*options)["dollars_month"] > usual, options
    assert raylog("--partitions", "2")["dollars_month"] < usual
    assert raylog("--leaders", "4", "--gateways", "2")["settings"] == "--leaders 4 --gateways 2"


@pytest.mark.long
def test_the_default_is_the_cheapest_machine_with_the_x86_totals_beside_it(cli: Any) -> None:
    arguments = ("cost", "estimate", "--write", "30MiB/s")
    usual, x86, arm = (
        json.loads(cli(*arguments, "--json", *options).out)["systems"]
        for options in ((), ("--arch", "x86"), ("--arch", "arm"))
    )
    region = load().region("aws")
    assert not any(region.machine(system["machine"]).is_arm for system in x86)
    assert all(region.machine(system["machine"]).is_arm for system in arm)
    assert usual == arm
    own, automq, _, kafka = (f"{system['system']} ${system['dollars_month']:,.0f}" for system in x86)
    notes = cli(*arguments).err
    assert f"Totals with --arch x86: {own}, {automq} + fee, " in notes
    assert f", {kafka}." in notes
    assert "Arm" not in cli(*arguments, "--arch", "x86").err
    on_one_machine = cli(*arguments, "--machine", "m7g.large")
    assert (on_one_machine.code, "--arch x86" in on_one_machine.err) == (0, False)


@pytest.mark.long
def test_the_output_and_the_manual_name_the_inputs_that_the_other_systems_ignore(cli: Any) -> None:
    arguments = ("cost", "estimate", "--write", "30MiB/s", "--retention", "90d", "--machine", "m6in.xlarge")
    ignored = {
        "--partitions": "10",
        "--consumers": "2000",
        "--commits": "1000/s",
        "--keep-deleted": "7d",
        "--cold-after": "30d",
        "--cold-reads": "0.1",
    }
    usual, changed = (
        [system["dollars_month"] for system in json.loads(cli(*arguments, "--json", *options).out)["systems"]]
        for options in ((), chain(*ignored.items()))
    )
    assert (usual[0] != changed[0], usual[1:]) == (True, changed[1:])
    page = (Path(__file__).parents[3] / "docs" / "cost.md").read_text(encoding="utf-8")
    for text, end in ((cli(*arguments).err, "\n"), (page, "\n\n")):
        assert re.findall(r"--[a-z-]+", text.split(" ignore")[1].split(end)[0]) == list(ignored)


@pytest.mark.long
def test_a_file_system_appears_only_on_request_and_with_its_caveats(cli: Any) -> None:
    arguments = ("cost", "estimate", "--write", "30MiB/s", "--wal", "file", "--machine", "c6in.xlarge")
    usual = cli(*arguments, "--json").out
    assert [word for word in ("relay", "file system", "file_system") if word in usual] == []
    arguments += ("--relay", "--file-system")
    on_efs, *others = json.loads(cli(*arguments, "efs", "--json").out)["systems"]
    assert [other["causes"][2] for other in others] == [
        {"cause": "file system", "dollars_month": 0, "basis": "none"}
    ] * 3
    notes = cli(*arguments, "openzfs").err
    assert "1 x FSx for OpenZFS Multi-AZ, 160 MB/s" in notes
    assert f"(--file-system efs), Raylog's total is ${on_efs['dollars_month']:,.0f}." in notes
    assert "Warning" not in notes
    assert "Warning: EFS Elastic charges $0.06" in cli(*arguments, "efs-elastic").err


@pytest.mark.long
def test_the_cold_storage_class_appears_only_on_request(cli: Any) -> None:
    arguments = ("cost", "estimate", "--write", "10MiB/s", "--retention", "365d", "--json")
    assert "cold" not in json.loads(cli(*arguments).out)["setup"]
    seen = json.loads(cli(*arguments, "--cold-after", "30d", "--cold-reads", "0.05").out)
    assert seen["setup"]["cold"] == {"after_s": 2_592_000, "read_share": 0.05}


@pytest.mark.long
def test_consumers_and_commits_count_only_on_request_and_only_for_raylog(cli: Any) -> None:
    def estimate(*options: str) -> dict[str, Any]:
        return json.loads(cli("cost", "estimate", "--write", "30MiB/s", "--json", *options).out)

    usual, many = estimate(), estimate("--consumers", "2000")
    assert list(usual["setup"]) == ["partitions", "batch_bytes", "keep_deleted_s", "processes"]
    assert many["setup"] == usual["setup"] | {"consumers": 2000, "commits_hz": 400}
    assert many["systems"][1:] == usual["systems"][1:]
    assert estimate("--consumers", "0")["systems"] == usual["systems"]
    idle = estimate("--consumers", "2000", "--commits", "0/s")
    assert usual["systems"][0]["dollars_month"] < idle["systems"][0]["dollars_month"]
    assert idle["systems"][0]["dollars_month"] < many["systems"][0]["dollars_month"]


@pytest.mark.long
def test_the_guide_to_long_retention_has_the_table_that_the_command_prints(cli: Any) -> None:
    page = (Path(__file__).parents[3] / "docs" / "guides" / "long-retention.md").read_text(encoding="utf-8")
    (command,) = (line for line in page.splitlines() if line.startswith("raylog cost estimate"))
    printed = [line.split() for line in cli(*command.split()[1:]).out.splitlines() if line.strip()]
    shown = [line.split() for line in page.splitlines()]
    assert printed
    assert [row for row in printed if row not in shown] == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["--write", "fast"], "'fast' is not a rate for --write: write it as 300MiB/s"),
        (["--write", "0MiB/s"], "'0MiB/s' is not a rate"),
        (["--write", "1MiB/s", "--average", "2MiB/s"], "--average 2MiB/s is above --write 1MiB/s"),
        (["--write", "1MiB/s", "--retention", "long"], "'long' is not a duration for --retention: write it as 72h"),
        (["--write", "1MiB/s", "--compression", "4"], "specify a fraction above 0"),
        (["--write", "1MiB/s", "--fanout", "inf"], "--fanout is inf"),
        (["--write", "1MiB/s", "--batch", "0"], "'0' is not a size for --batch"),
        *((["--write", "1MiB/s", "--commits", bad], "as 500/s") for bad in ("5s", "-1", "nan", "inf/s", "")),
        (["--write", "1MiB/s", "--commits", "1e308"], "can handle 1 MiB/s and these --consumers and --commits"),
        (["--write", "1MiB/s", "--keep-deleted", "ever"], "'ever' is not a duration for --keep-deleted"),
        (["--write", "1MiB/s", "--cold-after", "old"], "'old' is not a duration for --cold-after"),
        (["--write", "1MiB/s", "--cold-after", "36h"], "lifecycle rules count whole days"),
        (["--write", "1MiB/s", "--cold-after", "3d"], "specify a longer --retention"),
        (["--write", "1MiB/s", "--cold-reads", "0.1"], "add --cold-after"),
        (["--write", "1MiB/s", "--cold-after", "1d", "--cold-reads", "5"], "specify a fraction from 0 to 1"),
        (["--write", "1MiB/s", "--cold-after", "1d", "--cold-reads", "nan"], "--cold-reads is nan"),
        (["--write", "1MiB/s", "--machine", "abacus"], "There is no price for 'abacus'"),
        (["--write", "1MiB/s", "--arch", "x86", "--machine", "c7g.large"], "no x86 machine type among c7g.large"),
        (["--write", "1MiB/s", "--arch", "arm", "--provider", "azure"], "no arm machine type among Standard_E4s_v5"),
        (["--write", "1MiB/s", "--gateways", "999"], "No cluster with this --gateways or --leaders value can handle"),
        (["--write", "1MiB/s", "--relay"], "add --file-system"),
        (["--write", "1MiB/s", "--file-system", "efs"], "add --wal file, --relay or both"),
        (["--write", "1MiB/s", "--relay", "--file-system", ""], "'' in aws us-east-1, only for openzfs, efs"),
        (["--write", "1MiB/s", "--relay", "--file-system", "efs", "--provider", "gcp"], "in gcp us-east1: add it"),
        (["--write", "300"], "--write 300 has no unit: write 300MiB/s, or 300B/s for bytes"),
        (["--write", "1GB/s", "--average", "5/day"], "--average 5/day has no unit: write 5MiB/day"),
        (["--write", "1MiB/s", "--batch", "16"], "--batch 16 has no unit: write 16KiB"),
        (["--write", "1MiB/s", "--wal", "tape"], "'tape' is not a WAL: write object, file or zones"),
        (["--write", "1MiB/s", "--wal", "zones", "--region", "eu-west-1"], "in 3 zones, but aws eu-west-1 has it in 2"),
        (["--write", "1MiB/s", "--wal", "object:?speed=1"], "speed"),
        (["--write", "1MiB/s", "--provider", "gcp", "--region", "moon"], "prices.toml has no prices for gcp moon"),
        (["--write", "1MiB/s", "--provider", "moon"], "prices.toml has no prices for moon, only for aws us-east-1"),
        (["--write", "1MiB/s", "--prices", "/nowhere.toml"], "The price file /nowhere.toml cannot be read"),
    ],
)
def test_an_invalid_option_produces_a_one_line_error(cli: Any, arguments: list[str], sentence: str) -> None:
    outcome = cli("cost", "estimate", *arguments)
    assert outcome.code == 1
    assert sentence in outcome.err
    assert outcome.err.count("\n") == 1
    assert outcome.out == ""


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["--metrics", "http://127.0.0.1:1/metrics"], "Cannot read metrics from http://127.0.0.1:1/metrics"),
        (
            ["--metrics", "file:///etc/hostname"],
            "is not a metrics URL: write it as http://127.0.0.1:9404/metrics",
        ),
        (["--machine", "abacus"], "There is no price for 'abacus' in aws us-east-1, only for r6i.xlarge"),
        (["--region", "moon"], "has no prices for aws moon"),
    ],
)
def test_a_cluster_that_cannot_be_priced_produces_a_one_line_error(
    cli: Any, arguments: list[str], sentence: str
) -> None:
    outcome = cli("cost", "show", "--timeout", "0.5", "--bootstrap-server", "127.0.0.1:1", *arguments)
    assert outcome.code == 1
    assert sentence in outcome.err
    assert outcome.err.count("\n") == 1
