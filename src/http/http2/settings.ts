/**
 * SETTINGS: the parameters that each side announces (RFC 9113, section 6.5).
 * @module
 */
import { readUint32, writeUint32 } from "../../base/big-endian.ts";
import { flowControlError, frameSizeError, protocolError } from "./errors.ts";
import type { FrameWriter } from "./frame-writer.ts";
import { type FrameReader, FrameType, frameMinMaxBytes, max31Bits } from "./frames.ts";
import type { Http2Options } from "./options.ts";
import { windowDefaultBytes } from "./sender.ts";

const Setting = {
  headerTableSize: 0x1,
  enablePush: 0x2,
  maxConcurrentStreams: 0x3,
  initialWindowSize: 0x4,
  maxFrameSize: 0x5,
  maxHeaderListSize: 0x6,
} as const;

/** The settings of the other side. Absent ones were not sent. */
export interface PeerSettings {
  readonly windowBytes?: number;
  readonly concurrentStreamsMax?: number;
  readonly headerTableBytes?: number;
}

/** Writes the first frames of a connection: the settings, and the window for all calls together. */
export function writeSettings(writer: FrameWriter, options: Http2Options, side: "client" | "server"): void {
  const settings: [id: number, value: number][] = [
    side === "client" ? [Setting.enablePush, 0] : [Setting.maxConcurrentStreams, options.concurrentStreamsMax],
    [Setting.initialWindowSize, options.streamWindowBytes],
    [Setting.maxHeaderListSize, options.headersMaxBytes],
  ];
  let at = writer.begin(FrameType.settings, 0, 0, 6 * settings.length);
  for (const [id, value] of settings) {
    writer.block[at + 1] = id;
    at = writeUint32(writer.block, at + 2, value);
  }
  const moreBytes = options.connectionWindowBytes - windowDefaultBytes;
  if (moreBytes > 0) writer.windowUpdate(0, moreBytes);
}

/**
 * Reads and checks the other side's settings. SETTINGS_MAX_FRAME_SIZE is checked but not used, because our frames never
 * exceed its smallest allowed value.
 */
export function readSettings({ bytes, start, end }: FrameReader): PeerSettings {
  if ((end - start) % 6 !== 0) throw frameSizeError("SETTINGS");
  const settings: { -readonly [K in keyof PeerSettings]: PeerSettings[K] } = {};
  for (let at = start; at < end; at += 6) {
    const value = readUint32(bytes, at + 2);
    switch (readUint32(bytes, at) >>> 16) {
      case Setting.headerTableSize:
        settings.headerTableBytes = value;
        break;
      case Setting.enablePush:
        if (value > 1) throw protocolError(`SETTINGS_ENABLE_PUSH has the invalid value ${value}`);
        break;
      case Setting.maxConcurrentStreams:
        settings.concurrentStreamsMax = value;
        break;
      case Setting.initialWindowSize:
        if (value > max31Bits) throw flowControlError(`SETTINGS_INITIAL_WINDOW_SIZE has the invalid value ${value}`);
        settings.windowBytes = value;
        break;
      case Setting.maxFrameSize:
        if (value < frameMinMaxBytes || value > 0xff_ffff)
          throw protocolError(`SETTINGS_MAX_FRAME_SIZE has the invalid value ${value}`);
    }
  }
  return settings;
}
