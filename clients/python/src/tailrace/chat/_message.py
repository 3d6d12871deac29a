"""Builds an assistant's message from its chunks, with the result that the AI SDK has in the page."""

import contextlib
import json
from collections.abc import Iterable
from typing import Any

from .._errors import CloseReason, Json
from ._calls import calls_of, last_step_of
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


def with_chunks(first: Json | None, chunks: Iterable[Json], close_reason: CloseReason) -> Json | None:
    """Continues a message, or begins one. Ends at the first invalid chunk, so one bad answer can't break a chat."""
    message = first
    builder = _Builder(first)
    with contextlib.suppress(LookupError, TypeError, AttributeError):
        for chunk in chunks:
            builder.add(chunk)
            message = builder.message
    if message is None or not isinstance(metadata := message.get("metadata") or {}, dict):
        return message
    if close_reason != "done":
        return message | {"metadata": metadata | {"closeReason": close_reason}}
    if "closeReason" not in metadata:
        return message
    return present(message | {"metadata": present(metadata | {"closeReason": None}) or None})


class _Builder:
    """Raises LookupError for a chunk whose part doesn't exist."""

    def __init__(self, first: Json | None) -> None:
        self._parts: list[Json] = [dict(part) for part in first["parts"]] if first else []
        self.message: Json = {"id": "", "role": "assistant", **(first or {}), "parts": self._parts}
        self._open: dict[tuple[str, str], Json] = {}

    def add(self, chunk: Json) -> None:
        kind = chunk["type"]
        if kind in _PART_CHUNKS:
            self._parts.append(dict(chunk))
        elif kind.startswith(("text-", "reasoning-")):
            self._add_text(chunk)
        elif kind in _STATES:
            self._add_call(chunk)
        elif kind.startswith("tool-"):
            self._add_approval(chunk)
        elif kind.startswith("data-") and not chunk.get("transient"):
            same = [one for one in self._parts if "id" in chunk and (one["type"], one.get("id")) == (kind, chunk["id"])]
            if same:
                same[0]["data"] = chunk.get("data")
            else:
                self._parts.append(dict(chunk))
        elif kind == "start-step":
            self._parts.append({"type": "step-start"})
        elif kind == "reset-step":
            del self._parts[len(self._parts) - len(last_step_of(self.message)["parts"]) :]
            self._open.clear()
        elif kind in ("start", "finish", "message-metadata"):
            if kind == "start" and chunk.get("messageId") is not None:
                self.message["id"] = chunk["messageId"]
            if chunk.get("messageMetadata") is not None:
                self.message["metadata"] = _merged(self.message.get("metadata"), chunk["messageMetadata"])

    def _add_text(self, chunk: Json) -> None:
        kind, _, step = chunk["type"].partition("-")
        key = (kind, chunk["id"])
        if step == "start":
            part_id = {"id": chunk["id"]} if kind == "reasoning" else {}
            self._open[key] = {"type": kind, **part_id, "text": "", "state": "streaming"}
            self._parts.append(self._open[key])
        part = self._open[key]
        if step == "delta":
            part["text"] += chunk["delta"]
        elif step == "end":
            self._open.pop(key)["state"] = "done"
        part |= _picked(chunk, "providerMetadata", "citations")

    def _add_call(self, chunk: Json) -> None:
        kind, call_id, state = chunk["type"], chunk["toolCallId"], _STATES[chunk["type"]]
        is_input = kind.startswith("tool-input")
        calls = calls_of(last_step_of(self.message) if is_input else self.message)
        found = [call for call in calls if call["toolCallId"] == call_id]
        if not found and is_input and kind != "tool-input-delta":
            name = chunk["toolName"]
            found = [{"type": "dynamic-tool", "toolName": name} if chunk.get("dynamic") else {"type": f"tool-{name}"}]
            self._parts.append(found[0])
        call = found[-1]
        values: Json = {name: chunk[name] for name in ("input", "output", "errorText", "preliminary") if name in chunk}
        if kind == "tool-input-delta":
            text = call.get("rawInput", "") + chunk["inputTextDelta"]
            values = {"rawInput": text, **_picked(call, "inputEncoding")}
            with contextlib.suppress(ValueError):
                values["input"] = text if "inputEncoding" in values else json.loads(text)
        elif not is_input:
            kept: tuple[str, ...] = ("input", "rawInput") if state == "output-error" else ("input",)
            values |= {name: call[name] for name in kept if name in call}
        for name in ("input", "output", "errorText", "preliminary", "rawInput", "inputEncoding"):
            call.pop(name, None)
        call |= {"toolCallId": call_id, "state": state, **values}
        call |= _picked(chunk, "title", "toolMetadata", "providerExecuted", "inputEncoding")
        metadata = "resultProviderMetadata" if state.startswith("output") else "callProviderMetadata"
        call |= present({metadata: chunk.get("providerMetadata")})

    def _add_approval(self, chunk: Json) -> None:
        calls = calls_of(self.message)
        if chunk["type"] == "tool-approval-response":
            call = {call["approval"]["id"]: call for call in calls if "approval" in call}[chunk["approvalId"]]
            call |= {"state": "approval-responded", "approval": call["approval"] | _picked(chunk, "approved", "reason")}
            call |= present({"callProviderMetadata": chunk.get("providerMetadata")})
            call |= _picked(chunk, "providerExecuted")
            return
        call = {call["toolCallId"]: call for call in calls}[chunk["toolCallId"]]
        if chunk["type"] == "tool-output-denied":
            call["state"] = "output-denied"
        elif chunk["type"] == "tool-approval-request":
            renamed = {"descriptor": chunk.get("approvalDescriptor"), "requestReason": chunk.get("reason")}
            others = _picked(chunk, "inputSchemaInput", "signature") | {"isAutomatic": chunk.get("isAutomatic") or None}
            call |= {"state": "approval-requested", "approval": present({"id": chunk["approvalId"]} | renamed | others)}


def _picked(fields: Json, *names: str) -> Json:
    return present({name: fields.get(name) for name in names})


def _merged(earlier: Any, later: Any) -> Any:
    if not isinstance(earlier, dict) or not isinstance(later, dict):
        return later
    return earlier | {key: _merged(earlier.get(key), value) for key, value in later.items()}
