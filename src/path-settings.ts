/** The settings of a node that name a file or directory. */
export const pathSettings = [
  "data",
  "checkpoints",
  "backups",
  "tlsCert",
  "tlsKey",
  "tlsCa",
  "peerSecretFile",
  "tokenFile",
] as const;
