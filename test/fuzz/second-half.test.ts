/** Fuzzes the decoders of stored data, client tokens and kvctl input. See fuzzer.ts. */
import { decoderShards } from "./decoders.ts";
import { defineFuzzTests } from "./shard.ts";

defineFuzzTests(decoderShards[1]);
