"""Names and values from clients cannot steer the terminal."""

import json

from raylog.cli.output import note, print_json, print_table, say

NAME = "é[/b]\u202e\x1b[31m\x9b"
SHOWN = r"é[/b]\u202e\x1b[31m\x9b"


def test_text_has_escapes_and_json_has_the_exact_name(capsys):
    print_table(("group",), [(f"{NAME}\n",)], title=NAME)
    print_table((), [], empty=NAME)
    say(NAME)
    note(NAME)
    out, err = capsys.readouterr()
    assert "".join(out.split()).count(SHOWN) == 3
    assert f"{SHOWN}\\n" in out
    assert err == f"{SHOWN}\n{SHOWN}\n"
    print_json(NAME)
    assert json.loads(capsys.readouterr().out) == NAME
