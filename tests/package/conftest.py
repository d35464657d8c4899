"""A release of the working tree."""

import pytest

from tests.package.wheels import build, tagged_copy


@pytest.fixture(scope="session")
def repository(tmp_path_factory):
    return tagged_copy(tmp_path_factory.mktemp("repository"))


@pytest.fixture(scope="session")
def wheel(repository, tmp_path_factory):
    return build(tmp_path_factory.mktemp("dist"), repository)
