"""The errors that a page shows to its user."""

from typing import Literal

from .._errors import (
    AuthenticationError,
    LimitError,
    PermissionDeniedError,
    StreamNotFoundError,
    UnavailableError,
    is_overload,
)

Reason = Literal["failed", "gone", "denied", "quota", "unavailable", "stale", "tooLarge"]

_REASONS: dict[Reason, tuple[int, str]] = {
    "failed": (500, "The answer has failed. Try again."),
    "gone": (410, "This chat has expired, was deleted, or belongs to another user."),
    "denied": (403, "You don't have access to this chat."),
    "quota": (413, "Your storage quota is used up. Delete a chat, or wait until one has expired."),
    "unavailable": (503, "The chat is unavailable. Try again later."),
    "stale": (409, "This chat has changed elsewhere. Read its new messages, then send yours again."),
    "tooLarge": (413, "This message is too large. Send a smaller one, or start a new chat."),
}


class ChatError(Exception):
    """Its text is meant for the user, and `__cause__` has the details."""

    def __init__(self, reason: Reason, message: str = "") -> None:
        super().__init__(message or _REASONS[reason][1])
        self.reason: Reason = reason
        self.status = _REASONS[reason][0]
        self.retry_after_ms: int | None = None
        """Set if an overloaded cluster has rejected the question. The time after which to ask again."""


class BadRequestError(ChatError):
    """A fault of the caller, which no retry cures."""

    def __init__(self, message: str) -> None:
        super().__init__("failed", message)
        self.status = 400


class LostHistoryError(ChatError):
    """A recovery, a repair or a restore has left the chat's stream without any record."""

    def __init__(self) -> None:
        hint = "Start a new chat, or ask the operator to copy this one from a backup."
        super().__init__("gone", f"This chat's history was lost in a server failure. {hint}")


def backend_error_of(cause: Exception, store: object | None) -> ChatError:
    """A move into a store leaves no trace in the cluster, so a backend without one can't tell it from a deletion."""
    error = chat_error_of(cause)
    if error.reason != "gone" or store is not None or isinstance(error, LostHistoryError):
        return error
    return ChatError("gone", f"{error} If it has moved to a store, give this backend the option store.")


def chat_error_of(cause: Exception) -> ChatError:
    match cause:
        case ChatError():
            return cause
        case StreamNotFoundError():
            return ChatError("gone")
        case AuthenticationError() | PermissionDeniedError():
            return ChatError("denied")
        case LimitError(detail={"limit": {"name": "quota_max_streams" | "quota_max_bytes"}}):
            return ChatError("quota")
        case LimitError(detail={"limit": {"name": "streams_max" | "catalogue_max_bytes" as limit}}):
            return ChatError("quota", f"The service is at its limit {limit}. Delete a chat, or tell the operator.")
        case LimitError(detail={"limit": {"name": "record_max_bytes" | "batch_max_bytes" | "request_max_bytes"}}):
            return ChatError("tooLarge")
        case LimitError() if is_overload(cause):
            return overloaded(cause.detail.get("retryAfterMs", 0))
        case UnavailableError() | LimitError():
            return ChatError("unavailable")
    return ChatError("failed")


def overloaded(retry_after_ms: int) -> ChatError:
    error = ChatError("unavailable", "The service is busy. Try again in a moment.")
    error.retry_after_ms = retry_after_ms
    return error


def too_large(chat_max_bytes: int) -> ChatError:
    limit = f"{chat_max_bytes / 2**20:.3g} MiB"
    return ChatError("tooLarge", f"This message doesn't fit: a chat holds {limit}. Send less, or start a new chat.")
