/** Reads a test node's probes and metrics over HTTP. */
import { expect } from "vitest";

type Addressed = { readonly address: string };

/** Returns the status code and the body, separated by a space. */
export async function probe({ address }: Addressed, path: string): Promise<string> {
  const response = await fetch(`http://${address}${path}`);
  return `${response.status} ${await response.text()}`;
}

export async function scrapeText({ address }: Addressed): Promise<string> {
  const response = await fetch(`http://${address}/metrics`);
  expect(response.headers.get("content-type")).toBe("text/plain; version=0.0.4; charset=utf-8");
  return response.text();
}

/** Returns each series' value, by its name and labels without the `everwrite_` prefix. */
export async function scrape(node: Addressed): Promise<Record<string, number>> {
  const lines = (await scrapeText(node)).matchAll(/^(?:everwrite_)?(\w\S*) (\S+)$/gm);
  return Object.fromEntries([...lines].map(([, series, value]) => [series, Number(value)]));
}
