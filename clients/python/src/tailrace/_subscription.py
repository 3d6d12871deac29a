"""Creates a worker's subscription. It is changed only if a setting differs, because that needs `configure`."""

import contextlib

from ._errors import InvalidRequestError, Json, PermissionDeniedError, TailraceError, UnavailableError
from ._nodes import Nodes

_SET_TRIES_MAX = 5


async def set_up_subscription(nodes: Nodes, fixed: Json, settings: Json) -> None:
    """`fixed` has the fields of SetSubscription that can't be changed. `settings` has the others, or None."""
    for _ in range(_SET_TRIES_MAX - 1):
        try:
            return await _set_up(nodes, fixed, settings)
        except UnavailableError as error:
            if not error.may_be_stored:
                raise
    await _set_up(nodes, fixed, settings)


async def _set_up(nodes: Nodes, fixed: Json, settings: Json) -> None:
    what = f'Cannot work on "{fixed["streams"]}"'
    # A node rejects this too, but only after this client has created the stream.
    if (dead_letters := settings["deadLetterStream"]) and dead_letters.startswith(fixed["streams"][:-1]):
        hint = "Choose a name outside the pattern"
        detail = {"reason": "REASON_INVALID_FIELD", "field": "dead_letter_stream", "todo": hint}
        raise InvalidRequestError(f'{what}: the pattern covers the dead-letter stream "{dead_letters}"', detail)
    try:
        known = await find_subscription(nodes, fixed["name"])
    except PermissionDeniedError as error:
        why = f'A worker needs "read" on all of "{fixed["streams"]}": {error.args[0]}'
        raise PermissionDeniedError(why, error.detail) from None
    if known and (known.get("events"), fixed["events"]) == ("PUSH_EVENTS_CLOSES", "PUSH_EVENTS_BOTH"):
        fixed = fixed | {"events": known["events"]}
    for field in ("pull", "streams", "order", "events"):
        if known and known.get(field) != fixed[field]:
            detail = {"reason": "REASON_INVALID_FIELD", "field": field, "todo": "Use its settings, or another name"}
            raise InvalidRequestError(f'{what}: subscription "{fixed["name"]}" differs in "{field}"', detail)
    changes = {field: value for field, value in settings.items() if value not in (None, (known or {}).get(field))}
    if known and known.get("deadLetterStreamHidden"):
        changes.pop("deadLetterStream", None)
    if known and not changes:
        return
    if changes.get("deadLetterStream"):
        await _create_dead_letters(nodes, changes["deadLetterStream"])
    try:
        await nodes.call("PushService/SetSubscription", fixed | changes)
    except TailraceError as error:
        if error.reason not in ("CLUSTER_REFUSED", "NOT_BUILT") and error.detail.get("field") != "url":
            raise
        detail = error.detail | {"todo": "Upgrade all nodes, and check that they run"}
        raise TailraceError(f"{what}: not all nodes support workers on a pattern", detail) from error


async def find_subscription(nodes: Nodes, name: str) -> Json | None:
    try:
        subscription: Json = (await nodes.call("PushService/GetSubscription", {"name": name}))["subscription"]
    except TailraceError as error:
        if error.reason != "SUBSCRIPTION_NOT_FOUND":
            raise
        return None
    return subscription


async def _create_dead_letters(nodes: Nodes, name: str) -> None:
    """The stream may exist with other settings, or be someone else's to create. SetSubscription fails without it."""
    # A default writer timeout would close the stream before its first letter. Some creators may use only the defaults.
    for settings in ({"writerTimeoutS": 0}, {}):
        with contextlib.suppress(TailraceError):
            await nodes.call("StreamService/CreateStream", {"name": name, "settings": settings})
            return
