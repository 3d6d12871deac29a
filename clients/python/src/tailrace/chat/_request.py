"""Decides what a request does to a chat. A page contributes one question, or the results of open tool calls."""

import hashlib
from typing import Any

from .._errors import Json
from ._calls import approval_of, approvals_in, calls_of, last_step_of, results_for
from ._errors import BadRequestError, ChatError
from ._limits import ID_MAX_LENGTH, MESSAGES_MAX, SMALL_TURN_VALUES_MAX, TURN_VALUES_MAX, VALUES_MAX
from ._question import question_of
from ._state import State, StoredTurn, index_of
from ._values import dumps, new_id, present, utf16_length, values_in

_TAB_MAX_LENGTH = 64
_ID_LIMIT = f"at most {ID_MAX_LENGTH} characters"
_ABSENT = sentinel("_ABSENT")
"""The protocol tells an absent field from null."""


class TurnRequest:
    """Raises BadRequestError for a malformed body."""

    def __init__(self, body: Json, key: str | None = None, *, trusts_parts: bool = False) -> None:
        self._trusts_parts = trusts_parts
        has_list = body.get("messages") is not None
        if body.get("messages") == [] and isinstance(body.get("message"), dict | list):
            raise BadRequestError("The body's messages lack its message. Send only one of the two")
        given = body["messages"] if has_list else [body.get("message")]
        if isinstance(given, list) and len(given) > MESSAGES_MAX:
            hint = "Send only the last one, as message"
            raise BadRequestError(f"The body has more messages than the limit of {MESSAGES_MAX}. {hint}")
        if not isinstance(given, list) or not all(map(_is_message, given)):
            raise BadRequestError(f"The body needs message or messages, with parts, and ids of {_ID_LIMIT}")
        self._sent: list[Json] = [one if "id" in one else one | {"id": new_id()} for one in given]
        intent = body.get("chatIntent", _ABSENT)
        if intent is _ABSENT:
            intent = _intent_of(self._sent, body)
            intent = intent if has_list else present({"continues": intent.get("continues")})
        _check_intent(intent)
        self._seen, self._after = intent.get("seen", _ABSENT), intent.get("after", _ABSENT)
        self.continues: str | None = intent.get("continues")
        self.tab: str | None = intent.get("tab")
        self.has_seen_turn = isinstance(self._seen, str)
        self.retries = intent.get("retries") is True
        """Whether the page asks again, so that the backend needn't wait for an overloaded cluster."""
        self.expects_store = intent.get("store") is True
        asks = self.continues is None and self._sent and self._sent[-1].get("role") != "assistant"
        self._question = self._sent[-1] if asks else None
        self._names_message = isinstance(body.get("messageId"), str) or not has_list
        continued = next(
            (one for one in self._sent if (one["id"], one.get("role")) == (self.continues, "assistant")), None
        )
        if self.continues is not None and continued is None:
            raise BadRequestError("The body lacks the message that it continues")

        results = [
            [call.get("state"), approval_of(call).get("approved"), call.get("output"), call.get("errorText")]
            for call in calls_of(continued and last_step_of(continued))
        ]
        occasion, asked = self._seen, self._question and given[-1]
        if self._seen is _ABSENT:
            # Only the key tells a second regeneration from a retry. Without a list, a new id tells questions apart.
            occasion = [continued and len(continued["parts"]), body.get("trigger") == "regenerate-message" and key]
            asked = asked if has_list else self._question
        self.hash = hashlib.sha256(dumps([occasion, self.continues, asked, results]).encode()).hexdigest()[:32]

    def has_seen(self, state: State) -> bool:
        """Whether the tab's last turn is that of this state."""
        return bool(self._seen == (state.turns[-1].answer_id if state.turns else None))

    def repeated_in(self, state: State) -> StoredTurn | None:
        """The turn that an earlier try of this request has added."""
        turns = state.turns[-1:] if self._seen is _ABSENT else state.turns
        return next((turn for turn in reversed(turns) if turn.hash == self.hash), None)

    def change_of(self, state: State) -> Json:
        """The fields of the turn's entry. The state includes the last answer, even if that has not moved."""
        message = self._question and question_of(self._question, trusts_parts=self._trusts_parts)
        change = self._decide(state, message)
        _check_values(state, change)
        return change

    def _decide(self, state: State, message: Json | None) -> Json:
        messages = state.messages
        if not state.has_history:
            if (isinstance(self._seen, str) and not state.turns) or self.continues is not None:
                raise ChatError("gone")
            return present({"history": [], "message": message})
        if self._lacks_messages(messages) if self._seen is _ABSENT else self._lacks_turns(state):
            raise ChatError("stale")
        if self.continues is None:
            dropped = messages[self._count_kept(messages) :]
            return present({"replaces": dropped[0]["id"] if dropped else None, "message": message})
        last = messages[-1] if messages else {}
        if last.get("role") != "assistant" or not last["id"] == self._sent[-1]["id"] == self.continues:
            raise ChatError("stale")
        results = results_for(last, self._sent[-1], is_done=state.turns[-1].close_reason == "done")
        if not results and approvals_in(last, "approval-requested"):
            raise BadRequestError("A tool call waits for approval. Approve or deny it, or ask a new question")
        return {"continues": self.continues, "results": results}

    def _lacks_turns(self, state: State) -> bool:
        """A tab that has only lost the responses to its own turns may still add a question."""
        seen_end = max((at + 1 for at, turn in enumerate(state.turns) if turn.answer_id == self._seen), default=0)
        unseen = state.turns[seen_end:]
        is_own = self.tab is not None and all(turn.tab == self.tab for turn in unseen)
        only_adds = is_own and self._question and self._count_kept(state.messages) == len(state.messages)
        return bool(unseen) and not only_adds

    def _lacks_messages(self, messages: tuple[Json, ...]) -> bool:
        """For a tab that has not loaded the chat from its log."""
        question, last = self._question, messages[-1] if messages else None
        asked_at = max((at for at, one in enumerate(messages) if one.get("role") == "user"), default=-1)
        has_last = self.continues is None and _has(self._sent[:-1] if question else self._sent, last)
        if has_last and (asked_at == -1 or _has(self._sent, messages[asked_at])):
            return False
        end = self._count_kept(messages) if self.continues is None else len(messages)
        if question and end < len(messages) and messages[end]["id"] == question["id"]:
            return end < asked_at and not self._names_message
        stored_ids = {one["id"] for one in messages}
        known = [one["id"] for one in self._sent if one.get("role") == "user" and one["id"] in stored_ids]
        lacks_question = bool(known) and (asked_at == -1 or known[-1] != messages[asked_at]["id"])
        decided = [] if self.continues is None else approvals_in(self._sent[-1], "approval-responded")
        open_ids = set(approvals_in(last, "approval-requested"))
        return end <= asked_at or lacks_question or any(one not in open_ids for one in decided)

    def _count_kept(self, messages: tuple[Json, ...]) -> int:
        """The number of messages that precede the question."""
        if self._question and (edited := index_of(messages, self._question["id"])) is not None:
            if messages[edited].get("role") != "user":
                raise BadRequestError("The question's id is taken")
            return edited
        after_at = -1 if self._after is None else index_of(messages, self._after)
        # The tab may lack an answer that it has stopped, or another backend's seed. Those remain.
        roles = ("user",) if self._question else ("user", "assistant")
        later = () if after_at is None else range(after_at + 1, len(messages))
        return next((at for at in later if messages[at].get("role") in roles), len(messages))


def is_id(value: Any, max_length: int = ID_MAX_LENGTH) -> bool:
    return isinstance(value, str) and len(value) <= max_length and utf16_length(value) <= max_length


def _has(sent: list[Json], stored: Json | None) -> bool:
    """One comparison, however often the body repeats the id."""
    return stored is not None and stored == next((one for one in reversed(sent) if one["id"] == stored["id"]), None)


def _is_message(message: Any) -> bool:
    match message:
        case {"parts": list(parts)} if is_id(message.get("id", "")):
            return all(isinstance(part, dict) and isinstance(part.get("type"), str) for part in parts)
    return False


def _intent_of(sent: list[Json], body: Json) -> Json:
    if not sent or sent[-1].get("role") != "assistant":
        return {"after": sent[-2]["id"] if len(sent) > 1 else None}
    if body.get("trigger") == "regenerate-message":
        return {"after": sent[-1]["id"]}
    named = [one for one in sent if (one["id"], one.get("role")) == (body.get("messageId"), "assistant")]
    return {"continues": (named or sent[-1:])[0]["id"]}


def _check_intent(intent: Any) -> None:
    if isinstance(intent, dict):
        seen, after, continues, tab, count = map(intent.get, ("seen", "after", "continues", "tab", "count"))
        has_ids = all(one is None or is_id(one) for one in (seen, after, continues))
        has_count = count is None or type(count) is int or (isinstance(count, float) and count.is_integer())
        if has_ids and has_count and (tab is None or is_id(tab, _TAB_MAX_LENGTH)):
            return
    raise BadRequestError(f"chatIntent is malformed. Its ids have {_ID_LIMIT}, and its tab {_TAB_MAX_LENGTH}")


def _check_values(state: State, change: Json) -> None:
    """Each request parses the whole chat, so many turns must not add up to what one body may not have."""
    added = values_in(change.get("message")) + values_in(change.get("results"))
    if added > TURN_VALUES_MAX:
        raise BadRequestError(f"The message has more values than the limit of {TURN_VALUES_MAX}. Send less")
    if added > SMALL_TURN_VALUES_MAX and added + state.turn_values > VALUES_MAX:
        hint = "Send less, or start a new chat."
        raise ChatError("tooLarge", f"This message is too large: a chat holds {VALUES_MAX} values. {hint}")
