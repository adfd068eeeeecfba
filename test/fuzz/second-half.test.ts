/** Fuzz of what is read from disks, given back by clients, and given to kvctl; see trial.ts. */
import { decoderShards } from "./decoders.ts";
import { defineFuzzTests } from "./shard.ts";

defineFuzzTests(decoderShards[1]);
