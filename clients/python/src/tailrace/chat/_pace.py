import asyncio
import time

_STEP_MAX_S = 0.01


class Pace:
    """Long work calls `step` often, so that it doesn't hold up the answers that are being written."""

    def __init__(self) -> None:
        self._end_s = time.monotonic() + _STEP_MAX_S

    async def step(self) -> None:
        if time.monotonic() > self._end_s:
            await asyncio.sleep(0)
            self._end_s = time.monotonic() + _STEP_MAX_S
