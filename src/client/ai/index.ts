/**
 * `tailrace/client/ai`: resumable chats for the AI SDK. `handleChat` writes each answer to a stream, and the transport
 * reads it from the cluster.
 * @module
 */
export { ChatError, type ChatErrorReason } from "./chat-error.ts";
export { type AnswerRequest, type HandleChatOptions, handleChat } from "./handler.ts";
export {
  type ChatList,
  type ListedChat,
  type LoadedChat,
  TailraceChatTransport,
  type TailraceChatTransportOptions,
} from "./transport.ts";
