from mock_model import mock_model
from pydantic_ai import Agent, DeferredToolRequests
from pydantic_ai.ui.vercel_ai import VercelAIAdapter
from pydantic_ai.ui.vercel_ai.request_types import SubmitMessage

from tailrace.chat import Turn

model = mock_model  # Swap this line for a real model.
agent = Agent(model, output_type=[str, DeferredToolRequests])


@agent.tool_plain(requires_approval=True)
def pay(to: str, dollars: int) -> str:
    """Sends money to a person."""
    print(f"The mock bank paid ${dollars} to {to}.", flush=True)
    return "paid"


def answer(turn: Turn):
    # One stored message that Pydantic AI rejects would fail all later questions.
    messages = [plain(message) if message["role"] == "user" else message for message in turn.messages]
    request = SubmitMessage.model_validate({"id": turn.chat_id, "messages": messages}, extra="ignore")
    return VercelAIAdapter(agent, request, sdk_version=7).run_stream()


def plain(question):
    """Keeps the texts and files, which `handle_chat` has checked."""
    fields = {"text": ["type", "text"], "file": ["type", "mediaType", "url"]}
    known = [part for part in question["parts"] if part["type"] in fields]
    return {**question, "parts": [{name: str(part.get(name)) for name in fields[part["type"]]} for part in known]}
