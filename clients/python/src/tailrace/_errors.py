"""The errors of a node as exceptions. docs/reference/errors.md lists the reasons."""

from typing import Any, Literal, cast

Json = dict[str, Any]
CloseReason = Literal["done", "stopped", "failed", "abandoned"]


class TailraceError(Exception):
    """A call has failed. Check the class or `reason`, never the text."""

    def __init__(self, message: str, detail: Json | None = None) -> None:
        super().__init__(message)
        self.detail: Json = detail or {}
        """The node's `ErrorDetail` as JSON."""
        self.reason: str = self.detail.get("reason", "UNSPECIFIED").removeprefix("REASON_")
        self.hint: str = self.detail.get("todo", "")
        self.may_be_stored = False
        """Whether a failed append may be stored all the same."""

    def __str__(self) -> str:
        message = super().__str__()
        return message if self.hint in message else f"{message.rstrip('.')}. {self.hint}."


class InvalidRequestError(TailraceError):
    """A name, a value or a setting is invalid."""


class AuthenticationError(TailraceError):
    """The token is missing, or the node rejects it."""


class PermissionDeniedError(TailraceError):
    """The token doesn't allow the call."""


class StreamNotFoundError(TailraceError):
    """The stream was never created, or has been deleted."""


class StreamExistsError(TailraceError):
    """The stream exists with other settings."""


class StreamClosedError(TailraceError):
    """The stream accepts no more records."""

    @property
    def close_reason(self) -> CloseReason:
        return close_reason_of(self.detail)


class ConflictError(TailraceError):
    """Another writer has taken the expected offset, or has fenced the stream."""


class PositionError(TailraceError):
    """A reader's position is trimmed, beyond the end, or from before a restore."""


class LimitError(TailraceError):
    """A limit or a quota is exceeded, or a disk is full."""


class UnavailableError(TailraceError):
    """No node has served the call in time."""


_CLASSES: dict[str, type[TailraceError]] = {
    "INVALID_FIELD": InvalidRequestError,
    "UNAUTHENTICATED": AuthenticationError,
    "DENIED": PermissionDeniedError,
    "STREAM_EXISTS": StreamExistsError,
    "STREAM_CLOSED": StreamClosedError,
    **dict.fromkeys(["STREAM_NOT_FOUND", "STREAM_REPLACED"], StreamNotFoundError),
    **dict.fromkeys(["OFFSET_TAKEN", "FENCED"], ConflictError),
    **dict.fromkeys(["BELOW_LOG_START", "PAST_END", "HISTORY_CHANGED"], PositionError),
    **dict.fromkeys(["LIMIT", "DISK_FULL"], LimitError),
}


def error_in(body: Any) -> TailraceError | None:
    """Returns None unless the body is a node's error in the Connect protocol."""
    try:
        [detail] = [one["debug"] for one in body["details"] if one["type"] == "tailrace.v1.ErrorDetail"]
        is_passing = body["code"] in ("unavailable", "deadline_exceeded", "canceled")
        kind = _CLASSES.get(detail.get("reason", "").removeprefix("REASON_"))
        return (kind or (UnavailableError if is_passing else TailraceError))(body["message"], detail)
    except KeyError, TypeError, ValueError:
        return None


def is_overload(error: BaseException) -> bool:
    """Whether the cluster has rejected a new stream because it is overloaded."""
    return isinstance(error, LimitError) and error.detail.get("limit", {}).get("name") == "overload_delay_ms"


def close_reason_of(message: Json) -> CloseReason:
    return cast(CloseReason, message.get("closeReason", "done").removeprefix("CLOSE_REASON_").lower())


def close_reason_field(reason: CloseReason) -> str:
    return f"CLOSE_REASON_{reason.upper()}"
