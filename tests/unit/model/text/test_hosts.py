import pytest

from raylog.model.text.hosts import java_host


@pytest.mark.parametrize(
    ("text", "of_java"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("0:0:0:0:0:ffff:a00:1", "10.0.0.1"),
        ("::1", "0:0:0:0:0:0:0:1"),
        ("0000:0::0001", "0:0:0:0:0:0:0:1"),
        ("2001:DB8::A", "2001:db8:0:0:0:0:0:a"),
        ("fe80::1%eth0", "fe80:0:0:0:0:0:0:1%eth0"),
        ("*", "*"),
        ("example.com", "example.com"),
        ("10.0.0.0/8", "10.0.0.0/8"),
        ("", ""),
    ],
)
def test_an_address_has_one_text_which_is_javas(text, of_java):
    assert java_host(text) == of_java
