/** Paths of PEM files. */
export interface TlsPaths {
  /** The certificate, followed by any intermediate certificates. */
  readonly cert: string;
  readonly key: string;
  /** Authorities that may issue the other side's certificate. */
  readonly ca?: string;
}

/** How a port uses TLS. */
export interface TlsOptions extends TlsPaths {
  /** Whether connections without TLS are rejected. Defaults to true. */
  readonly isRequired?: boolean;
}
