"""Users: their groups, and the names of service accounts."""

from __future__ import annotations

import pytest

from apiserver.server.auth import ANONYMOUS_USER, User, find_service_account, service_account_user
from apiserver.server.auth.user import with_authenticated


def test_authenticated_users_are_in_system_authenticated():
    assert with_authenticated(User("ada", groups=("dev",))).groups == ("dev", "system:authenticated")
    assert with_authenticated(ANONYMOUS_USER) is ANONYMOUS_USER


def test_a_service_account_is_in_the_groups_of_service_accounts():
    user = service_account_user("shop", "builder", "u-1")
    assert user.name == "system:serviceaccount:shop:builder"
    assert user.groups == ("system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated")


@pytest.mark.parametrize(
    ("name", "found"),
    [
        ("system:serviceaccount:shop:builder", ("shop", "builder")),
        ("system:serviceaccount:shop:", None),
        ("system:serviceaccount:shop", None),
        ("system:serviceaccount:a:b:c", None),
        ("ada", None),
    ],
)
def test_service_accounts_are_recognized_by_their_user_name(name, found):
    assert find_service_account(name) == found
