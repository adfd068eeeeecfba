/**
 * The state of the directed links between hosts. Host 0 is the clients, and the others are nodes.
 * As in TCP, a cut link delays bytes and never drops them from the middle of a stream.
 */

export type Place = number;
export const clients: Place = 0;

export interface Weather {
  readonly delayMs: number;
  readonly jitterMs: number;
  readonly bytesPerSecond: number;
  /** On average, one in this many chunks gets a bit flip. 0 disables corruption. */
  readonly corruptOneIn: number;
}

export const calm: Weather = {
  delayMs: 0,
  jitterMs: 0,
  bytesPerSecond: Number.POSITIVE_INFINITY,
  corruptOneIn: 0,
};

export interface Link {
  readonly from: Place;
  readonly to: Place;
}

export interface Passing {
  /** Points from the connecting host to the accepting host. */
  readonly link: Link;
  look(): void;
  /** Sends a TCP reset to both ends. */
  reset(): void;
  /** Discards all further traffic without closing either end. */
  mute(): void;
}

export class Links {
  readonly #cuts = new Set<string>();
  readonly #weather = new Map<string, Weather>();
  readonly #passing = new Set<Passing>();

  add(passing: Passing): void {
    this.#passing.add(passing);
  }

  delete(passing: Passing): void {
    this.#passing.delete(passing);
  }

  isCut(link: Link): boolean {
    return this.#cuts.has(nameOf(link));
  }

  weatherOf(link: Link): Weather {
    return this.#weather.get(nameOf(link)) ?? calm;
  }

  cut(links: readonly Link[]): void {
    for (const link of links) this.#cuts.add(nameOf(link));
  }

  /** With `reset`, also resets the links' connections, like a router that lost its state. */
  mend(links: readonly Link[], { reset }: { readonly reset: boolean }): void {
    for (const link of links) {
      this.#cuts.delete(nameOf(link));
      if (reset) for (const passing of this.#on(link)) passing.reset();
    }
    this.#look();
  }

  setWeather(links: readonly Link[], weather: Weather): void {
    for (const link of links) this.#weather.set(nameOf(link), weather);
  }

  clear(links: readonly Link[]): void {
    for (const link of links) this.#weather.delete(nameOf(link));
    this.#look();
  }

  /** Returns the number of affected connections. */
  mute(link: Link): number {
    const on = this.#on(link);
    for (const passing of on) passing.mute();
    return on.length;
  }

  calmAll(): void {
    this.#cuts.clear();
    this.#weather.clear();
    this.#look();
  }

  #look(): void {
    for (const passing of [...this.#passing]) passing.look();
  }

  #on({ from, to }: Link): readonly Passing[] {
    return [...this.#passing].filter(({ link }) => link.from === from && link.to === to);
  }
}

/** Returns the links from every host in `left` to every host in `right`. */
export function linksBetween(left: readonly Place[], right: readonly Place[]): Link[] {
  return left.flatMap((from) => right.map((to) => ({ from, to })));
}

function nameOf({ from, to }: Link): string {
  return `${from}>${to}`;
}
