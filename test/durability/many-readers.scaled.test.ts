/** One node serves 10,000 live readers, beside one that reads slowly and one that reads nothing. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines } from "../support/events.ts";
import { marked } from "../support/live-readers.ts";
import { isLong } from "../support/long.ts";
import { Metrics } from "../support/metrics.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const readerCount = 10_000;
const stream = "live";
const warmUpRecords = isLong ? 100 : 4;
const records = isLong ? 1_000 : 8;
/** Far more than the buffers of a socket hold. */
const backlogMegabytes = 40;
/** A node that kept each reader's events would grow by 300 MB in eight records. */
const growthMaxBytes = 150e6;
const valueBytes = 4_000;
/** Few enough for the backlog of a listening socket. */
const connectsInFlight = 200;

const limits = process.platform === "linux" ? fs.readFileSync("/proc/self/limits", "utf8") : "";
const hasFiles = Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1]) >= readerCount + 1_000;
const options = { timeout: isLong ? 1_800_000 : 400_000, ...unless(hasFiles, "it needs /proc and 11,000 open files") };
const data = temporaryFolder();

test("10,000 readers get each record while a slow and a stalled one lag, and memory stays flat", options, async () => {
  const args = ["--connections-max", "12000", "--client-connections-max", "none", "--client-tails-max", "none"];
  // On a busy machine, 2,000 heartbeats a second would take all the time that the node gets.
  const node = await startNode({ data, args: [...args, "--tail-heartbeat-ms", "30000"] });
  const { hostname, port, host } = new URL(node.url);
  const sockets: net.Socket[] = [];
  const follow = (path: string) => {
    const socket = net.connect(Number(port), hostname).setEncoding("latin1");
    socket.write(`GET ${path} HTTP/1.1\r\nhost: ${host}\r\n\r\n`);
    sockets.push(socket);
    return socket;
  };
  try {
    const created = await fetch(`${node.url}/v1/stream/${stream}`, {
      method: "PUT",
      headers: { "content-type": "text/plain" },
    });
    assert.equal(created.status, 201);
    for (let done = 0; done < backlogMegabytes; done++) await appendLines(node.url, stream, "x".repeat(1e6));
    const events = `/v1/streams/${stream}/records?follow=true`;

    let deliveries = 0;
    const wrong: string[] = [];
    const addReader = (at: number) => {
      const socket = follow(at % 2 === 0 ? `${events}&from=latest` : `/v1/stream/${stream}?live=sse&offset=now`);
      let [next, rest] = [0, ""];
      socket.on("data", (text) => {
        const parts = (rest + text).split("~");
        for (let mark = 1; mark + 1 < parts.length; mark += 2) {
          if (parts[mark] !== String(next++)) wrong.push(`reader ${at} got ${parts[mark]} for ${next - 1}`);
          deliveries++;
        }
        rest = parts.length % 2 === 0 ? `~${parts.at(-1)}` : "";
      });
      return new Promise((resolve, reject) => socket.once("data", resolve).once("error", reject));
    };
    for (let at = 0; at < readerCount; at += connectsInFlight)
      await Promise.all(Array.from({ length: connectsInFlight }, (_, more) => addReader(at + more)));

    follow(`${events}&from=0`).pause();
    let slowBytes = 0;
    const slow = follow(`${events}&from=0`).on("data", (text) => {
      slowBytes += text.length;
      slow.pause();
    });

    await until(async () => slowBytes > 0 && (await Metrics.of(node.url)).get("tailrace_tails") === readerCount + 2);

    const bytesOf = (field: "VmHWM" | "VmRSS") =>
      1024 * Number(fs.readFileSync(`/proc/${node.pid}/status`, "utf8").match(`${field}:\\s+(\\d+) kB`)?.[1]);
    const resident: number[] = [];
    let sent = 0;
    const deliver = async (count: number) => {
      for (const end = sent + count; sent < end;) {
        await appendLines(node.url, stream, marked(sent++, valueBytes));
        await until(
          () => deliveries >= sent * readerCount,
          () => `${deliveries} deliveries of ${sent} records`,
        );
        resident.push(bytesOf("VmRSS"));
        if (slowBytes < 1e6 * (backlogMegabytes / 4)) slow.resume();
      }
    };
    await deliver(warmUpRecords);
    const peakBefore = bytesOf("VmHWM");
    await deliver(records);

    // One late garbage collection can raise the peak by 200 MB, so the median of the last tenth shows the growth.
    const last = resident.slice(-Math.ceil(records / 10)).sort((a, b) => a - b);
    const [usual, peak] = [last[last.length >> 1] ?? Number.NaN, bytesOf("VmHWM")];
    const summary = `the peak rose from ${peakBefore >> 20} to ${peak >> 20} MiB, and ${usual >> 20} MiB were usual at the end`;
    console.log(summary);
    assert.deepEqual({ wrong, deliveries }, { wrong: [], deliveries: sent * readerCount });
    assert.ok(usual - peakBefore < growthMaxBytes && peak < 2 * peakBefore, summary);
    assert.ok(slowBytes < 1e6 * backlogMegabytes, `${slowBytes} bytes`);
  } finally {
    for (const socket of sockets) socket.destroy();
    await node.end("SIGKILL");
  }
});
