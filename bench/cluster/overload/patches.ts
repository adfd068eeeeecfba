/** The load `patch`: many HTTP callers patch one object, while another process writes other keys. */
import { HttpConnection } from "../../servers/http-connection.ts";
import { bucketName, parseFailure, type RowClient, rowOf } from "./clients.ts";
import { OutcomeCounter, type Outcomes } from "./outcomes.ts";

export interface PatchLoad {
  readonly fieldCount: number;
  readonly fieldBytes: number;
  /** Each caller repeats its patch for `--duration` seconds. Otherwise it sends one. */
  readonly isLoop: boolean;
}

export interface WriterFigures extends Outcomes {
  readonly longestMs: number;
}

const patchCallers = 1_500;
export const patchLoads: readonly PatchLoad[] = [
  { fieldCount: 10, fieldBytes: 10, isLoop: false },
  { fieldCount: 1_000, fieldBytes: 10, isLoop: false },
  { fieldCount: 1_000, fieldBytes: 1_000, isLoop: false },
  { fieldCount: 1_000, fieldBytes: 100, isLoop: true },
];

/** A node limits the handshakes of one address. */
const connectionsPerStep = 100;
/** The wait of a looping caller after a refusal, as `Retry-After` asks. */
const retryAfterMs = 1_000;

export function describePatchLoad({ fieldCount, fieldBytes, isLoop }: PatchLoad): string {
  return `${isLoop ? "looping callers" : "burst"} of patches, ${fieldCount} fields of ${fieldBytes} bytes`;
}

/** Creates the object and the connections. The returned function sends the patches. */
export async function preparePatches(
  endpoints: readonly string[],
  load: PatchLoad,
  seconds: number,
): Promise<() => Promise<Outcomes>> {
  const { fieldCount, fieldBytes, isLoop } = load;
  const path = `/v1/kv/object-${fieldCount}-${fieldBytes}?bucket=${bucketName}`;
  const patch = (connection: HttpConnection, indices: readonly number[]) => {
    const fields = indices.map((i) => [`f${i % fieldCount}`, `${i}`.padEnd(fieldBytes, "x")]);
    const body = JSON.stringify(Object.fromEntries(fields));
    const headers = "Content-Type: application/json\r\n";
    return connection.request({ method: "PATCH", path, headers, body });
  };
  const connections = Array.from(
    { length: patchCallers },
    (_, i) => new HttpConnection(endpoints[i % endpoints.length]!),
  );
  await patch(connections[0]!, [...Array(fieldCount).keys()]);
  // Any response, such as this 404, leaves the connection open and authenticated.
  const probe = { method: "GET", path: "/v1/kv/absent" };
  for (let at = 0; at < connections.length; at += connectionsPerStep)
    await Promise.allSettled(
      connections.slice(at, at + connectionsPerStep).map((one) => one.request(probe)),
    );
  return async () => {
    const counter = new OutcomeCounter();
    const endsAt = performance.now() + (isLoop ? 1000 * seconds : 0);
    const callers = connections.map(async (connection, i) => {
      do {
        await patch(connection, [i]).then(counter.onSuccess, async ({ message }: Error) => {
          counter.onFailure(parseFailure(message.trim()));
          if (isLoop) await new Promise((resolve) => setTimeout(resolve, retryAfterMs));
        });
      } while (performance.now() < endsAt);
      connection.close();
    });
    await Promise.all(callers);
    return counter.outcomes();
  };
}

/** Writes one key after another until `load` settles. */
export async function writeDuring(
  client: RowClient,
  load: Promise<unknown>,
): Promise<WriterFigures> {
  const counter = new OutcomeCounter();
  let [longestMs, hasEnded] = [0, false];
  const end = (): void => {
    hasEnded = true;
  };
  load.then(end, end);
  for (let i = 0; !hasEnded; i++) {
    const startedAt = performance.now();
    await client.set(rowOf(`other-${i}`, 100)).then(counter.onSuccess, counter.onFailure);
    longestMs = Math.max(longestMs, performance.now() - startedAt);
  }
  return { ...counter.outcomes(), longestMs };
}
