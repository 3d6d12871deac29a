"""Rejects questions in the backend while the cluster can't take them.

A rejection by the cluster costs work on two nodes, and waits in the same queues as the tokens of running answers.
"""

import contextlib
import random
import time
from collections.abc import Iterator

from .._errors import LimitError, is_overload
from ._errors import overloaded

BACKLOG_MIN = 16
"""Creations are backlogged if this many wait, and the oldest has waited for `BACKLOG_MIN_S`."""
BACKLOG_MIN_S = 0.25
_CLOSED_S = 0.1
"""After a rejection by the cluster, the backend repeats it for this long."""
_RETRY_MIN_MS = 1_000


class QuestionGate:
    def __init__(self) -> None:
        self._creations: dict[object, float] = {}
        """When each began, oldest first."""
        self._closed_until_s = 0.0

    def check(self) -> None:
        """Raises a `ChatError` with a time to ask again."""
        now_s = time.monotonic()
        waited_s = now_s - next(iter(self._creations.values()), now_s)
        if (len(self._creations) >= BACKLOG_MIN and waited_s >= BACKLOG_MIN_S) or now_s < self._closed_until_s:
            raise overloaded(round(_RETRY_MIN_MS * (1 + random.random())))

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Observes the creation of an answer's stream."""
        self._creations[creation := object()] = time.monotonic()
        try:
            yield
        except LimitError as error:
            if is_overload(error):
                self._closed_until_s = time.monotonic() + _CLOSED_S
            raise
        finally:
            del self._creations[creation]
