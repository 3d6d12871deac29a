"""Builds an assistant's message from its chunks, with the result that the AI SDK has in the page."""

import contextlib
from collections.abc import Iterable
from typing import Any

from .._errors import CloseReason, Json
from ._calls import approval_of, is_call
from ._stored_json import loads
from ._values import present

_STATES = {
    "tool-input-start": "input-streaming",
    "tool-input-delta": "input-streaming",
    "tool-input-available": "input-available",
    "tool-input-error": "output-error",
    "tool-output-available": "output-available",
    "tool-output-error": "output-error",
}
_PART_CHUNKS = ("file", "reasoning-file", "source-url", "source-document", "custom", "steering-message")


class MessageBuilder:
    """Continues a message, or begins one."""

    def __init__(self, first: Json | None) -> None:
        self._fields: Json = {"id": "", "role": "assistant", **(first or {})}
        self._exists = first is not None
        self._open: dict[tuple[str, str], Json] = {}
        self._set_parts([dict(part) for part in first["parts"]] if first else [])

    @property
    def message(self) -> Json | None:
        """Later steps alter its parts."""
        return self._fields | {"parts": self._parts} if self._exists else None

    def add_step(self, chunks: Iterable[Json], close_reason: CloseReason) -> None:
        """Ends at the first invalid chunk, so one bad answer can't break a chat."""
        self._open.clear()
        with contextlib.suppress(LookupError, TypeError, AttributeError):
            for chunk in chunks:
                self._add(chunk)
                self._exists = True
        metadata = self._fields.get("metadata") or {}
        if not self._exists or not isinstance(metadata, dict):
            return
        if close_reason != "done":
            self._fields["metadata"] = metadata | {"closeReason": close_reason}
        elif "closeReason" in metadata:
            self._fields = present(self._fields | {"metadata": present(metadata | {"closeReason": None}) or None})

    def _set_parts(self, parts: list[Json]) -> None:
        self._parts: list[Json] = []
        self._step_start = 0
        self._calls: dict[str, Json] = {}
        self._calls_of_step: dict[str, Json] = {}
        self._calls_by_approval: dict[str, Json] = {}
        self._data: dict[tuple[str, str], Json] = {}
        for part in parts:
            self._append(part)

    def _append(self, part: Json) -> None:
        self._parts.append(part)
        if part["type"] == "step-start":
            self._step_start, self._calls_of_step = len(self._parts), {}
        elif part["type"].startswith("data-") and "id" in part:
            self._data.setdefault((part["type"], repr(part["id"])), part)
        elif is_call(part):
            self._calls[repr(part.get("toolCallId"))] = self._calls_of_step[repr(part.get("toolCallId"))] = part
            if approval_of(part):
                self._calls_by_approval[repr(approval_of(part).get("id"))] = part

    def _add(self, chunk: Json) -> None:
        """Raises LookupError for a chunk whose part doesn't exist."""
        kind = chunk["type"]
        if kind in _PART_CHUNKS:
            self._append(dict(chunk))
        elif kind.startswith(("text-", "reasoning-")):
            self._add_text(chunk)
        elif kind in _STATES:
            self._add_call(chunk)
        elif kind.startswith("tool-"):
            self._add_approval(chunk)
        elif kind.startswith("data-") and not chunk.get("transient"):
            if "id" in chunk and (same := self._data.get((kind, repr(chunk["id"])))):
                same["data"] = chunk.get("data")
            else:
                self._append(dict(chunk))
        elif kind == "start-step":
            self._append({"type": "step-start"})
        elif kind == "reset-step":
            self._set_parts(self._parts[: self._step_start])
            self._open.clear()
        elif kind in ("start", "finish", "message-metadata"):
            if kind == "start" and chunk.get("messageId") is not None:
                self._fields["id"] = chunk["messageId"]
            if chunk.get("messageMetadata") is not None:
                self._fields["metadata"] = _merged(self._fields.get("metadata"), chunk["messageMetadata"])

    def _add_text(self, chunk: Json) -> None:
        kind, _, step = chunk["type"].partition("-")
        key = (kind, chunk["id"])
        if step == "start":
            part_id = {"id": chunk["id"]} if kind == "reasoning" else {}
            self._open[key] = {"type": kind, **part_id, "text": "", "state": "streaming"}
            self._append(self._open[key])
        part = self._open[key]
        if step == "delta":
            part["text"] += chunk["delta"]
        elif step == "end":
            self._open.pop(key)["state"] = "done"
        part |= _picked(chunk, "providerMetadata", "citations")

    def _add_call(self, chunk: Json) -> None:
        kind, call_id, state = chunk["type"], chunk["toolCallId"], _STATES[chunk["type"]]
        is_input = kind.startswith("tool-input")
        calls = self._calls_of_step if is_input else self._calls
        if repr(call_id) not in calls and is_input and kind != "tool-input-delta":
            name = chunk["toolName"]
            named = {"type": "dynamic-tool", "toolName": name} if chunk.get("dynamic") else {"type": f"tool-{name}"}
            self._append(named | {"toolCallId": call_id})
        call = calls[repr(call_id)]
        values: Json = {name: chunk[name] for name in ("input", "output", "errorText", "preliminary") if name in chunk}
        if kind == "tool-input-delta":
            text = call.get("rawInput", "") + chunk["inputTextDelta"]
            values = {"rawInput": text, **_picked(call, "inputEncoding")}
            with contextlib.suppress(ValueError):
                values["input"] = text if "inputEncoding" in values else loads(text)
        elif not is_input:
            kept: tuple[str, ...] = ("input", "rawInput") if state == "output-error" else ("input",)
            values |= {name: call[name] for name in kept if name in call}
        for name in ("input", "output", "errorText", "preliminary", "rawInput", "inputEncoding"):
            call.pop(name, None)
        call |= {"state": state, **values}
        call |= _picked(chunk, "title", "toolMetadata", "providerExecuted", "inputEncoding")
        metadata = "resultProviderMetadata" if state.startswith("output") else "callProviderMetadata"
        call |= present({metadata: chunk.get("providerMetadata")})

    def _add_approval(self, chunk: Json) -> None:
        if chunk["type"] == "tool-approval-response":
            call = self._calls_by_approval[repr(chunk["approvalId"])]
            call |= {"state": "approval-responded", "approval": call["approval"] | _picked(chunk, "approved", "reason")}
            call |= present({"callProviderMetadata": chunk.get("providerMetadata")})
            call |= _picked(chunk, "providerExecuted")
            return
        call = self._calls[repr(chunk["toolCallId"])]
        if chunk["type"] == "tool-output-denied":
            call["state"] = "output-denied"
        elif chunk["type"] == "tool-approval-request":
            renamed = {"descriptor": chunk.get("approvalDescriptor"), "requestReason": chunk.get("reason")}
            others = _picked(chunk, "inputSchemaInput", "signature") | {"isAutomatic": chunk.get("isAutomatic") or None}
            call |= {"state": "approval-requested", "approval": present({"id": chunk["approvalId"]} | renamed | others)}
            self._calls_by_approval[repr(chunk["approvalId"])] = call


def _picked(fields: Json, *names: str) -> Json:
    return present({name: fields.get(name) for name in names})


def _merged(earlier: Any, later: Any) -> Any:
    if not isinstance(earlier, dict) or not isinstance(later, dict):
        return later
    return earlier | {key: _merged(earlier.get(key), value) for key, value in later.items()}
