/**
 * The limits on a request's shape, which bound its time and memory. docs/reference/chat-vectors.json has the same.
 * @module
 */

export const limits = {
  /** Of arrays and objects. The array `messages` doesn't count, so a page can send a stored message again in a list. */
  depthMax: 100,
  /** In a body, and in all turns of a chat that a page adds a large one to. An empty array or object counts twice. */
  valuesMax: 500_000,
  /** That one turn stores. */
  turnValuesMax: 250_000,
  /** A turn with at most this many values passes in any chat. */
  smallTurnValuesMax: 1_000,
  /** Of all names, and all strings with an escape or a character above `~`. They take several times their size in memory. */
  textMaxBytes: 16_777_216,
  /** V8 hashes a very long string only by its length, so many such names or ids would take quadratic time. */
  nameMaxBytes: 8_192,
  idMaxLength: 1_024,
  numberMaxLength: 32,
  messagesMax: 8_192,
  questionPartsMax: 1_000,
} as const;
