"""The rules for open tool calls. An approval reaches the model in one turn only, and a question leaves no call open."""

from .._errors import Json

_INTERRUPTED = "The tool call was interrupted. Its outcome is unknown."
_UNANSWERED = "The user did not respond."


def is_call(part: Json) -> bool:
    return bool(part["type"] == "dynamic-tool" or part["type"].startswith("tool-"))


def calls_of(message: Json | None) -> list[Json]:
    return [part for part in message["parts"] if is_call(part)] if message else []


def last_step_of(message: Json) -> Json:
    starts = [at + 1 for at, part in enumerate(message["parts"]) if part["type"] == "step-start"]
    return message | {"parts": message["parts"][max(starts, default=0) :]}


def approval_of(call: Json) -> Json:
    """A page may send anything."""
    approval = call.get("approval")
    return approval if isinstance(approval, dict) else {}


def approvals_in(message: Json | None, state: str) -> list[str]:
    ids = (approval_of(call).get("id") for call in calls_of(message) if call.get("state") == state)
    return [one for one in ids if isinstance(one, str)]


def with_calls_closed(message: Json) -> Json:
    if not any(map(_is_open, message["parts"])):
        return message
    return message | {"parts": [_closed(part) if _is_open(part) else part for part in message["parts"]]}


def results_for(stored: Json, sent: Json, *, is_done: bool) -> list[Json]:
    """The chunks that a continuation adds to the stored message. Names and inputs never come from the page.

    Args:
        is_done: Whether the last answer has ended normally. Otherwise an open call may be the backend's own.
    """
    results: list[Json] = []
    # Some models use the same call id in each step.
    by_id = {call["toolCallId"]: call for call in calls_of(sent) if isinstance(call.get("toolCallId"), str)}
    for call in filter(_is_open, stored["parts"]):
        theirs, approval = _same_call_in(by_id, call), approval_of(call)
        if call["state"] == "approval-requested":
            approved, reason = approval_of(theirs).get("approved"), approval_of(theirs).get("reason")
            if isinstance(approved, bool):
                decision = {"type": "tool-approval-response", "approvalId": approval["id"], "approved": approved}
                results.append(decision | ({"reason": reason} if isinstance(reason, str) else {}))
            continue
        is_theirs = is_done and not call.get("providerExecuted") and approval.get("approved") is not False
        output = _output_of(theirs) if is_theirs and theirs.get("state") != "output-denied" else None
        if output is None and (approval or not is_done):
            output = _output_of(_closed(call))
        if output:
            results.append(output)
    return results


def _is_open(part: Json) -> bool:
    """A call whose input is incomplete is not open: the model never sees it."""
    state = part.get("state") if is_call(part) else None
    if state == "output-available":
        return part.get("preliminary") is True
    return state in ("input-available", "approval-requested", "approval-responded")


def _closed(call: Json) -> Json:
    approval = approval_of(call)
    if not approval or approval.get("approved"):
        rest = {name: value for name, value in call.items() if name not in ("output", "preliminary")}
        return rest | {"state": "output-error", "errorText": _INTERRUPTED}
    denial = approval if approval.get("approved") is False else approval | {"approved": False, "reason": _UNANSWERED}
    return call | {"state": "output-denied", "approval": denial}


def _same_call_in(by_id: dict[str, Json], stored: Json) -> Json:
    """Empty if the page's message lacks the call."""
    call = by_id.get(stored["toolCallId"], {})
    has_approval = isinstance(call.get("approval"), dict | list)
    return {} if has_approval and approval_of(call).get("id") != approval_of(stored).get("id") else call


def _output_of(call: Json) -> Json | None:
    chunk, error_text = {"toolCallId": call.get("toolCallId")}, call.get("errorText")
    match call.get("state"):
        case "output-error":
            error_text = error_text if isinstance(error_text, str) else "The tool has failed."
            return {"type": "tool-output-error"} | chunk | {"errorText": error_text}
        case "output-denied":
            return {"type": "tool-output-denied"} | chunk
        case "output-available" if call.get("preliminary") is not True:
            return {"type": "tool-output-available"} | chunk | ({"output": call["output"]} if "output" in call else {})
    return None
