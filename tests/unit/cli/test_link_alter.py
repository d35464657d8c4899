"""``raylog link alter`` changes only what it names."""

import pytest

from raylog.cli.copies import link

SETTINGS = {"security.protocol": "sasl_ssl", "sasl.mechanism": "PLAIN", "sasl.username": "old"}


@pytest.fixture
def alter(cli, monkeypatch):
    """Run the command, and return the link's new details, or the error."""
    present = {"source": "127.0.0.1:0", "settings": SETTINGS, "patterns": [".*"], "ignored": [], "bytes_per_s": 0}
    sent = []
    monkeypatch.setattr(link, "links_of", lambda *_: [present])
    monkeypatch.setattr(link, "order_link", lambda *arguments: sent.append(arguments[-1]))
    monkeypatch.setattr(link, "show_links", lambda *_, json: None)

    def run(*options):
        outcome = cli("link", "alter", "legacy", *options)
        return outcome.err if outcome.code else sent.pop()

    return run


def test_the_other_properties_are_kept(alter):
    assert alter()["settings"] == SETTINGS
    assert alter("-X", "sasl.username=new")["settings"] == SETTINGS | {"sasl.username": "new"}
    assert alter("-X", "sasl.mechanisms=", "-X", "sasl.username=")["settings"] == {"security.protocol": "sasl_ssl"}


def test_a_rate_needs_a_unit(alter):
    assert alter("--rate", "50MB/s")["bytes_per_s"] == 50_000_000
    assert "--rate 50 has no unit: write 50MiB/s" in alter("--rate", "50")
