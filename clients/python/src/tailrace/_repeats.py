"""The RPCs that this client calls, and what each needs before it may be repeated.

The network may deliver a try long after its repeat has succeeded. That try must change nothing. The rows are those of
src/client/transport/repeats.ts.
"""

from typing import Literal

GUARDS: dict[str, Literal["streamId", "stamp", "producer", ""]] = {
    "LogService/Append": "producer",
    "LogService/Read": "",
    "StreamService/CreateStream": "stamp",
    "StreamService/GetStream": "",
    "StreamService/ListStreams": "",
    "StreamService/DeleteStream": "streamId",
    "StreamService/CloseStream": "streamId",
    "StreamService/KeepAlive": "",
    "StreamService/GetQuotaUsage": "",
    "ConsumerService/ReceiveRecords": "stamp",
    "ConsumerService/AcknowledgeRecords": "",
    "ConsumerService/ReleaseRecords": "",
    "ConsumerService/ExtendLease": "",
    "PushService/GetSubscription": "",
    "PushService/SetSubscription": "",
}

SENT_ONCE = ("ConsumerService/ReceiveRecords", "PushService/SetSubscription")
"""These are repeated only after a try that has had no effect."""

STAMP_HEADER = "tailrace-stamp"
NO_STAMP = "0"
STAMP_TRIES_MAX = 1_000
UNKNOWN_STREAM_ID = "0"
"""A request with it changes nothing, and its error has the stream's id."""
