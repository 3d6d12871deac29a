"""Decides what a request does to a chat. A page contributes one question, or the results of open tool calls."""

import hashlib
import re
from typing import Any

from .._errors import Json
from ._calls import approval_of, approvals_in, calls_of, last_step_of, results_for
from ._errors import BadRequestError, ChatError
from ._state import State, StoredTurn, index_of
from ._values import dumps, new_id, present

_TAB_MAX_LENGTH = 64
_ABSENT: Any = object()
"""The protocol tells an absent field from null."""


class TurnRequest:
    """Raises BadRequestError for a malformed body."""

    def __init__(self, body: Json, key: str | None = None) -> None:
        has_list = body.get("messages") is not None
        given = body["messages"] if has_list else [body.get("message")]
        if not isinstance(given, list) or not all(map(_is_message, given)):
            raise BadRequestError("The body needs message or messages, with parts")
        self._sent: list[Json] = [one if "id" in one else one | {"id": new_id()} for one in given]
        intent = body.get("chatIntent", _ABSENT)
        if intent is _ABSENT:
            intent = _intent_of(self._sent, body)
            intent = intent if has_list else present({"continues": intent.get("continues")})
        _check_intent(intent)
        self._seen, self._after = intent.get("seen", _ABSENT), intent.get("after", _ABSENT)
        self.continues: str | None = intent.get("continues")
        self.tab: str | None = intent.get("tab")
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

    def repeated_in(self, state: State) -> StoredTurn | None:
        """The turn that an earlier try of this request has added."""
        turns = state.turns[-1:] if self._seen is _ABSENT else state.turns
        return next((turn for turn in reversed(turns) if turn.hash == self.hash), None)

    def change_of(self, state: State) -> Json:
        """The fields of the turn's entry. The state includes the last answer, even if that has not moved."""
        if self._question:
            _check_question(self._question)
        messages = state.messages
        if not state.has_history:
            if (isinstance(self._seen, str) and not state.turns) or self.continues is not None:
                raise ChatError("gone")
            return present({"history": [], "message": self._question})
        if self._lacks_messages(messages) if self._seen is _ABSENT else self._lacks_turns(state):
            raise ChatError("stale")
        if self.continues is None:
            dropped = messages[self._count_kept(messages) :]
            return present({"replaces": dropped[0]["id"] if dropped else None, "message": self._question})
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
        has_last = self.continues is None and any(one is not question and one == last for one in self._sent)
        if has_last and (asked_at == -1 or messages[asked_at] in self._sent):
            return False
        end = self._count_kept(messages) if self.continues is None else len(messages)
        if question and end < len(messages) and messages[end]["id"] == question["id"]:
            return end < asked_at and not self._names_message
        stored_ids = {one["id"] for one in messages}
        known = [one["id"] for one in self._sent if one.get("role") == "user" and one["id"] in stored_ids]
        lacks_question = bool(known) and (asked_at == -1 or known[-1] != messages[asked_at]["id"])
        decided = [] if self.continues is None else approvals_in(self._sent[-1], "approval-responded")
        open_ids = approvals_in(last, "approval-requested")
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


def _is_message(message: Any) -> bool:
    match message:
        case {"parts": list(parts)} if isinstance(message.get("id", ""), str):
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
    has_ids = isinstance(intent, dict) and all(
        isinstance(intent.get(name), str | None) for name in ("seen", "after", "continues", "tab")
    )
    if not has_ids or len(intent.get("tab") or "") > _TAB_MAX_LENGTH:
        raise BadRequestError("chatIntent is malformed")


def _check_question(question: Json) -> None:
    """A stored question that no model accepts would fail all later ones."""
    if question.get("role") != "user":
        raise BadRequestError('A question must have the role "user"')
    for part in question["parts"]:
        if part["type"] == "text" and not isinstance(part.get("text"), str):
            raise BadRequestError("A text part needs a text")
        url = part.get("url")
        has_url = isinstance(url, str) and re.match(r"data:[^,]*,|(?!data:)[a-zA-Z][\w+.-]*:\S", url)
        is_file = isinstance(part.get("mediaType"), str) and (has_url or part.get("providerReference"))
        if part["type"] == "file" and not is_file:
            raise BadRequestError("A file part needs a mediaType and an absolute url")
