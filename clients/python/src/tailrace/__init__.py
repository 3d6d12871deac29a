"""A client of tailrace, the durable, replicated log. `tailrace.chat` serves the chats of the AI SDK."""

from ._appends import NewRecord
from ._client import Client, Stream, StreamInfo
from ._errors import (
    AuthenticationError,
    CloseReason,
    ConflictError,
    InvalidRequestError,
    LimitError,
    PermissionDeniedError,
    PositionError,
    StreamClosedError,
    StreamExistsError,
    StreamNotFoundError,
    TailraceError,
    UnavailableError,
)
from ._reader import Position, Reader, Record
from ._tokens import Scope, encode_name, sign_token
from ._worker import LeasedRecord, PermanentError, WorkError
from ._writer import Writer

__all__ = [
    "AuthenticationError",
    "Client",
    "CloseReason",
    "ConflictError",
    "InvalidRequestError",
    "LeasedRecord",
    "LimitError",
    "NewRecord",
    "PermanentError",
    "PermissionDeniedError",
    "Position",
    "PositionError",
    "Reader",
    "Record",
    "Scope",
    "Stream",
    "StreamClosedError",
    "StreamExistsError",
    "StreamInfo",
    "StreamNotFoundError",
    "TailraceError",
    "UnavailableError",
    "WorkError",
    "Writer",
    "encode_name",
    "sign_token",
]
