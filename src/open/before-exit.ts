/** Runs handlers as the process ends. Those of an event share a listener, because Node warns at 11. */

type ExitEvent = "beforeExit" | "exit";

const groups = { beforeExit: newGroup(), exit: newGroup() };

function newGroup(): { readonly handlers: Set<() => void>; run(): void } {
  const handlers = new Set<() => void>();
  const run = (): void => {
    for (const handler of handlers) handler();
  };
  return { handlers, run };
}

/** Returns a function that removes the handler. */
export function onProcessEvent(event: ExitEvent, handler: () => void): () => void {
  const { handlers, run } = groups[event];
  if (handlers.size === 0) process.on(event, run);
  handlers.add(handler);
  return () => {
    if (handlers.delete(handler) && handlers.size === 0) process.off(event, run);
  };
}
