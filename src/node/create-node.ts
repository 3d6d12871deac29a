/**
 * Starts a node in stages. Each stage takes the results of earlier ones, returns a complete value, and puts whatever it
 * has opened on the disposal stack. That stack undoes the stages after a failed start, as at a stop.
 * @module
 */

import { pino } from "pino";
import { holdProcess } from "../host/clock.ts";
import { openCatalogue } from "./cluster.ts";
import { createConsumers } from "./consumers.ts";
import { createContext, type NodeContext } from "./context.ts";
import { openCredentials } from "./credentials.ts";
import { type NodeHost, systemNodeHost } from "./host.ts";
import type { NodeOptions, TailraceNode } from "./options.ts";
import { enforcePolicy } from "./policy.ts";
import { createGuard, openPorts } from "./ports.ts";
import { type Service, startService } from "./service.ts";
import { DisposalStack, failedStartLimits, stopLimits } from "./shutdown.ts";
import { explainStart } from "./start-checks.ts";
import { NodeStatus } from "./status.ts";
import { openStorage } from "./storage.ts";

const defaultShutdownGraceMs = 25_000;

/**
 * Starts a node, and resolves when it is serving requests. Its port opens earlier, and `/readyz` reports the progress
 * of recovery.
 * @throws {StartError | ListenError | DataFolderError} The node can't start. Each error has a hint in `todo`.
 */
export function createNode(options: NodeOptions): Promise<TailraceNode> {
  return createNodeOn(systemNodeHost, options);
}

export async function createNodeOn(host: NodeHost, options: NodeOptions): Promise<TailraceNode> {
  const logger = options.logger ?? pino({ level: "warn" }, { write: (line) => process.stderr.write(line) });
  const status = new NodeStatus();
  const disposal = new DisposalStack(host.clock);
  // Keeps the process alive: a node without a port may have nothing pending but its timers.
  disposal.defer("process", holdProcess());
  try {
    const context = await createContext({ host, options, logger, status, disposal });
    return runningNode(context, await runStages(context));
  } catch (error) {
    status.fail("the node could not start");
    // The caller needs the reason why the start failed, not a later error.
    await disposal
      .dispose(failedStartLimits(host.clock))
      .catch((err) => logger.error({ err }, "Cannot undo the failed start"));
    throw error;
  }
}

async function runStages(context: NodeContext): Promise<Service> {
  const { host, options, logger, status, limits, budgets, time, disposal } = context;
  const credentials = await openCredentials({ ...options, logger }, host);
  disposal.defer("background", () => credentials.close());
  const guard = await createGuard(context, credentials);
  const consumers = createConsumers(
    {
      state: () => status.state,
      limits,
      budgets,
      clock: host.clock,
      random: host.random,
      time,
      agreedMicros: time.correctedMicros,
    },
    guard,
  );
  // The ports come first, so that a port in use is detected before the data folder is touched.
  const ports = await openPorts(context, credentials, guard, consumers);
  try {
    const storage = await openStorage(context);
    const catalogue = await openCatalogue(context, ports, storage);
    const guarded = await enforcePolicy(ports, storage, catalogue);
    return startService(context, ports, storage, guarded);
  } catch (error) {
    throw explainStart(error, context.dataFolder);
  }
}

function runningNode(
  { host, options, logger, status, disposal, dataFolder }: NodeContext,
  service: Service,
): TailraceNode {
  const { app, url, addresses, ready, failed, cluster } = service;
  const prepareToStop = () => {
    if (status.isStopping) return;
    status.beginStopping();
    logger.info(
      "Preparing to stop: the node is transferring leadership and reports that it is not ready, but still serves requests",
    );
    cluster?.drainLeadership();
    service.askAllToReconnect();
  };
  const stop = async () => {
    status.beginStopping();
    logger.info("Stopping: open calls can finish, and clients are asked to leave");
    const limits = stopLimits(host.clock, options.shutdownGraceMs ?? defaultShutdownGraceMs, () => cluster?.giveUp());
    logger.info({ stepsMs: await disposal.dispose(limits) }, "Stopped");
  };
  let stopped: Promise<void> | undefined;
  const close = () => {
    stopped ??= stop();
    return stopped;
  };
  return { app, url, addresses, dataFolder, ready, failed, prepareToStop, close, [Symbol.asyncDispose]: close };
}
