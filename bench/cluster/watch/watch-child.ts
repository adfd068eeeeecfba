/** The consumer process of `bench watch`: subscribes, and records when each write arrives. */
import { setTimeout as sleep } from "node:timers/promises";
import { type ConsumerReply, type ConsumerTask, monotonicMs } from "./consumer.ts";
import { watchStores } from "./stores.ts";

const openingConcurrency = 64;
/** The consumer gives up after this long without a new event. */
const silenceMsMax = 20_000;

const task = JSON.parse(process.argv[2]!) as ConsumerTask;
const store = watchStores.find(({ name }) => name === task.store)!;
const times: number[] = [];
let [delivered, resets] = [0, 0];
let isReady = false;
let failure: string | undefined;

function reply(message: ConsumerReply): void {
  process.send?.(message);
}

function onError(error: unknown): void {
  failure ??= error instanceof Error ? error.message : String(error);
  if (!isReady) reply({ error: failure });
}

function subscribe(key?: string): Promise<void> {
  return store.subscribe(task.endpoints, {
    topic: task.topic,
    key,
    stalls: task.stalls === true,
    onWrite: (index) => {
      if (times[index] !== undefined) return;
      times[index] = monotonicMs();
      delivered += 1;
    },
    onReset: () => void resets++,
    onError,
  });
}

async function subscribeAll(): Promise<void> {
  const { idleWatches } = task;
  if (idleWatches === undefined) return subscribe();
  let next = 0;
  const open = async (): Promise<void> => {
    while (next < idleWatches) await subscribe(`idle-${next++}`);
  };
  await Promise.all(Array.from({ length: openingConcurrency }, open));
}

async function sendDeliveries(count: number): Promise<void> {
  let progressAt = monotonicMs();
  while (delivered < count && failure === undefined) {
    const before = delivered;
    await sleep(10);
    if (delivered > before) progressAt = monotonicMs();
    else if (monotonicMs() - progressAt > silenceMsMax)
      failure = `only ${delivered} of ${count} writes were delivered`;
  }
  reply(failure === undefined ? { times, resets } : { error: failure });
}

process.on("message", (count: number) => void sendDeliveries(count));
process.on("disconnect", () => process.exit());
subscribeAll().then(() => {
  isReady = true;
  reply("ready");
}, onError);
