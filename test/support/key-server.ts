/**
 * A key server on loopback, and issuers that sign tokens with real keys.
 * @module
 */
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { type CryptoKey, exportJWK, generateKeyPair, type JWK, type JWTPayload, SignJWT } from "jose";

export interface SigningKey {
  readonly id: string;
  readonly algorithm: string;
  readonly privateKey: CryptoKey;
  /** The key as it appears in a key set, without `alg`. */
  readonly jwk: JWK;
}

export async function signingKey(id: string, algorithm = "ES256"): Promise<SigningKey> {
  const { publicKey, privateKey } = await generateKeyPair(algorithm, { extractable: true });
  return { id, algorithm, privateKey, jwk: { ...(await exportJWK(publicKey)), kid: id } };
}

/** @param header Fields that add to or override `alg` and `kid`. */
export async function signToken(key: SigningKey, claims: JWTPayload, header: object = {}): Promise<string> {
  return await new SignJWT(claims)
    .setProtectedHeader({ alg: key.algorithm, kid: key.id, ...header })
    .sign(key.privateKey, { crit: { tailrace_scope: true } });
}

/** Encodes the header or payload of a JWT. */
export function encodePart(value: object): string {
  return Buffer.from(JSON.stringify(value)).toString("base64url");
}

export function keySetText(...keys: readonly JWK[]): string {
  return JSON.stringify({ keys });
}

export class KeyServer {
  readonly #server: http.Server;
  /** Requests so far. */
  requests = 0;
  /** How the server responds. */
  answer: http.RequestListener = (_, response) => void response.writeHead(404).end();

  private constructor() {
    this.#server = http.createServer((request, response) => {
      this.requests++;
      this.answer(request, response);
    });
  }

  static async start(): Promise<KeyServer> {
    const server = new KeyServer();
    await new Promise<void>((resolve) => server.#server.listen(0, "127.0.0.1", resolve));
    return server;
  }

  get url(): string {
    const { port } = this.#server.address() as AddressInfo;
    return `http://127.0.0.1:${port}/keys`;
  }

  /** Serves this key set from now on. */
  publish(...keys: readonly JWK[]): void {
    this.answer = (_, response) => void response.end(keySetText(...keys));
  }

  async stop(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await closed;
  }
}
