"""`apiserver up` takes no directory of the user for its own."""

import pytest

from apiserver.cluster.data_version import check_first_use, record_version
from apiserver.features import DEFAULT_VERSION
from kvcluster.support.errors import ConfigError


@pytest.mark.parametrize("name", ["nodes", "pki"])
def test_a_data_directory_must_not_have_our_names_at_its_first_use(tmp_path, name):
    (tmp_path / name).mkdir()
    with pytest.raises(ConfigError, match=f"{name} exists and belongs to no cluster"):
        check_first_use(tmp_path, has_cert_dir=False)
    record_version(tmp_path, DEFAULT_VERSION)
    check_first_use(tmp_path, has_cert_dir=False)
