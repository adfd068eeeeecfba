/** Fuzzes the decoders of network input and node configuration. See fuzzer.ts. */
import { decoderShards } from "./decoders.ts";
import { defineFuzzTests } from "./shard.ts";

defineFuzzTests(decoderShards[0]);
