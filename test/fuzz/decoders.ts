/** The fuzz targets: every decoder of untrusted bytes or text. */
import { clusterTargets } from "./cluster-targets.ts";
import { contextDecoders } from "./context-decoders.ts";
import { engineDecoders } from "./engine-decoders.ts";
import type { FuzzTarget } from "./fuzzer.ts";
import { kvctlDecoders } from "./kvctl-decoders.ts";
import { messageDecoders } from "./message-decoders.ts";
import { nodeDecoders } from "./node-decoders.ts";
import { wireDecoders } from "./wire-decoders.ts";

export const decoders: readonly FuzzTarget[] = [
  ...wireDecoders,
  ...messageDecoders,
  ...clusterTargets,
  ...nodeDecoders,
  ...engineDecoders,
  ...contextDecoders,
  ...kvctlDecoders,
];

/** Returns how many of the `total` fuzz inputs go to `decoder`, in proportion to its weight. */
export function inputCountOf(decoder: FuzzTarget, total: number): number {
  const sum = decoders.reduce((subtotal, { weight }) => subtotal + weight, 0);
  return Math.max(1, Math.ceil((total * decoder.weight) / sum));
}
