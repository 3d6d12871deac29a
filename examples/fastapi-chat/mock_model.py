"""A mock in place of a language model. It recites a script, which the first word of the question selects."""

import asyncio
import json
import re

from pydantic_ai import ToolReturnPart, UserPromptPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

WORD_S = 0.12
THINKING_S = 16
"""More than three of the backend's writer timeouts."""


def script_for(last, questions):
    """Each step is a word, a pause in seconds, a failure, or a call of the tool `pay`."""
    question = questions[-1] if questions else ""
    if isinstance(last, ToolReturnPart):
        return words("The money is on its way." if last.content == "paid" else "I have not paid.")
    if not isinstance(last.content, str):
        return words("What a nice photo.")
    if match := re.prefixmatch(r"(?i)pay (.+) \$(\d+)", question):
        return [{0: DeltaToolCall("pay", json.dumps({"to": match[1], "dollars": int(match[2])}))}]
    if re.prefixmatch(r"(?i)recall", question):
        return [f"You said: {', '.join(questions[:-1])}"]
    if match := re.prefixmatch(r"(?i)count(?:.* to (\d{1,4}))?", question):
        return words(" ".join(str(n + 1) for n in range(int(match[1] or 5000))))
    if re.prefixmatch(r"(?i)think", question):
        return [*words("Let me think. "), THINKING_S, *words("A slow model is not dead.")]
    if re.prefixmatch(r"(?i)fail", question):
        return [*words("This will not end "), RuntimeError("The mock model failed.")]
    return words("This answer comes from Python. Reload the page, open a second tab or kill a node: it continues.")


def words(text):
    return [*(WORD_S, word) for word in re.findall(r"\S+ ?", text)]


async def recite(messages, _):
    prompts = [part.content for message in messages for part in message.parts if isinstance(part, UserPromptPart)]
    contents = [content for prompt in prompts for content in ([prompt] if isinstance(prompt, str) else prompt)]
    questions = [content for content in contents if isinstance(content, str)]
    try:
        for step in script_for(messages[-1].parts[-1], questions):
            if isinstance(step, Exception):
                raise step
            if isinstance(step, int | float):
                await asyncio.sleep(step)
            else:
                yield step
    except asyncio.CancelledError, GeneratorExit:
        print(f"The mock model was aborted: {json.dumps(questions[-1])}", flush=True)
        raise


mock_model = FunctionModel(stream_function=recite, model_name="Mock model: scripted answers")
