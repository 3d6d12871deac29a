"""The backend of resumable chats, for Starlette and FastAPI. docs/reference/chat-protocol.md has the rules."""

from ._chats import Chats
from ._errors import ChatError
from ._handler import Turn, handle_chat
from ._records import ChatKey, ChatStore, ListedChat, NewRecord

__all__ = ["ChatError", "ChatKey", "ChatStore", "Chats", "ListedChat", "NewRecord", "Turn", "handle_chat"]
