/** The release and protocol versions of this build. */

export { releaseVersion } from "../../../native-free-engine/base/release.ts";

/** The newest protocol version. Every version from 1 up to this one is supported. */
export const protocolVersionMax = 6;

/** The release and protocol versions assumed for a node that reports neither. */
export const firstRelease = { version: "0.1.0", protocol: 1 } as const;

/** Returns the protocol version in the first byte of a ring that `encodeRing` encoded. */
export function savedRingVersion(bytes: Uint8Array): number {
  return bytes[0] ?? 0;
}
