/** Fuzz of what comes over the wire and from outside; see trial.ts. */
import { decoderShards } from "./decoders.ts";
import { defineFuzzTests } from "./shard.ts";

defineFuzzTests(decoderShards[0]);
