"""The limits on a request's shape, which bound its time and memory. docs/reference/chat-vectors.json has the same."""

DEPTH_MAX = 100
"""Of arrays and objects. The array `messages` doesn't count, so a page can send a stored message again in a list."""
VALUES_MAX = 500_000
"""In a body, and in a chat that a page adds a large message to. An empty array or object counts twice."""
TURN_VALUES_MAX = 250_000
SMALL_TURN_VALUES_MAX = 1_000
"""A turn with at most this many values passes in any chat."""
TEXT_MAX_BYTES = 16_777_216
"""Of all names, and all strings with an escape or a character above `~`. They take several times their size."""
NAME_MAX_BYTES = 8_192
ID_MAX_LENGTH = 1_024
NUMBER_MAX_LENGTH = 32
MESSAGES_MAX = 8_192
QUESTION_PARTS_MAX = 1_000
