"""The rows of the pages for signing in, for the own account and for managing people."""

from uuid import uuid4

from tests.factories.actions import WHY
from tests.factories.people import PASSWORD
from tests.matrix import subjects
from tests.matrix.page_rows import OR_NOT_NOW, because
from tests.matrix.rows import ADMINISTRATOR, ANYBODY, AUDITOR, SIGNED_IN, Row


def role_in_tenant(it, caller):
    return {"role": "auditor", "tenant": it["tenant"], "reason": WHY}


def new_token(it, caller):
    return {"form_id": uuid4(), "label": "cron", "scope": "read", "days": 1, "tenant": it["tenant"]}


def on_person(form=because, **row):
    return Row(post=ADMINISTRATOR, about=subjects.person, form=form, **row)


ROWS = {
    "/sign-in/": Row(get=ANYBODY, post=ANYBODY, others=(200, 302, 405), mounted=False),
    "/sign-in/code/": Row(get=ANYBODY, post=ANYBODY, mounted=False, signs_out=True),
    "/sign-in/confirm/": Row(
        get=SIGNED_IN, post=SIGNED_IN, form=lambda it, caller: {"password": PASSWORD}, signs_out=True
    ),
    "/sign-in/oidc/": Row(get=ANYBODY, head=False, mounted=False),
    "/sign-in/oidc/callback/": Row(get=ANYBODY, passes=(400,), head=False, mounted=False),  # no sign-in has begun
    "/sign-in/oidc/confirm/": Row(get=SIGNED_IN, head=False, mounted=False),
    "/sign-out/": Row(post=ANYBODY, signs_out=True),
    "/link/": Row(get=ANYBODY, post=ANYBODY, form=lambda it, caller: {"secret": "wrong"}, passes=(200, 404)),
    "/account/": Row(get=SIGNED_IN, post=SIGNED_IN, form=lambda it, caller: {"time_zone": "UTC"}),
    "/account/tokens/": Row(post=SIGNED_IN, about=subjects.tenant, form=new_token, passes=OR_NOT_NOW),
    "/account/tokens/revoke/": Row(
        post=SIGNED_IN, about=subjects.token, form=lambda it, caller: {"token_id": it["token_id"]}, owned=True
    ),
    "/account/link/": Row(post=SIGNED_IN, mounted=False),
    "/account/password/": Row(post=SIGNED_IN, passes=OR_NOT_NOW, mounted=False),
    "/account/sessions/end/": Row(
        post=SIGNED_IN, about=subjects.session, form=lambda it, caller: it, owned=True, mounted=False
    ),
    "/account/sessions/end-others/": Row(post=SIGNED_IN, mounted=False),
    "/account/second-factor/": Row(get=SIGNED_IN, post=SIGNED_IN, passes=(200, 303, 422), mounted=False),
    "/account/second-factor/recovery-codes/": Row(post=SIGNED_IN, mounted=False),
    "/account/second-factor/off/": Row(post=SIGNED_IN, mounted=False),
    "/people/": Row(get=ADMINISTRATOR),
    "/people/add/": Row(
        get=ADMINISTRATOR,
        post=ADMINISTRATOR,
        about=subjects.person,
        form=lambda it, caller: role_in_tenant(it, caller) | {"name": it["username"]},
    ),
    "/people/invitations/": Row(
        get=ADMINISTRATOR,
        post=ADMINISTRATOR,
        about=subjects.tenant,
        form=lambda it, caller: role_in_tenant(it, caller) | {"label": "a new colleague"},
    ),
    "/people/invitations/revoke/": Row(
        post=ADMINISTRATOR, about=subjects.invitation, form=lambda it, caller: {"link": it["link_id"], "reason": WHY}
    ),
    "/people/<user_id>/": Row(get=ADMINISTRATOR, about=subjects.person),
    "/people/<user_id>/change/": on_person(lambda it, caller: role_in_tenant(it, caller) | {"change": "give"}),
    "/people/confirm/": Row(get=ADMINISTRATOR | AUDITOR),
    "/people/<user_id>/confirm/": Row(
        get=ADMINISTRATOR | AUDITOR, post=ADMINISTRATOR | AUDITOR, about=subjects.person, form=because
    ),
    "/people/<user_id>/email/": on_person(),
    "/people/<user_id>/password-link/": on_person(mounted=False),
    "/people/<user_id>/second-factor/": on_person(passes=OR_NOT_NOW, mounted=False),
}
