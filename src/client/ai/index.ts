/**
 * `tailrace/client/ai`: resumable chats for the AI SDK. `handleChat` stores each turn and writes its answer to a stream,
 * and the transport reads it from the cluster.
 * @module
 */
export { ChatError, type ChatErrorReason } from "./chat-error.ts";
export { type AnswerRequest, type HandleChatOptions, handleChat } from "./handler.ts";
export type { ChatList, ChatListOptions, ChatOrder, ListedChat } from "./list.ts";
export {
  deleteChat,
  moveAnswer,
  moveChats,
  type OneChatOptions,
  readChat,
  renameChat,
  type SharedChat,
  shareChat,
} from "./manage.ts";
export {
  type PostgresClient,
  type PostgresPool,
  type PostgresStore,
  type PostgresStoreOptions,
  postgresStore,
} from "./postgres.ts";
export type { ChatKey, ChatStore, NewChatRecord } from "./store.ts";
export type { ChatOptions } from "./stored-chat.ts";
export { type LoadedChat, TailraceChatTransport, type TailraceChatTransportOptions } from "./transport.ts";
