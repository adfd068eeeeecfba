/** Runs handlers when the event loop is empty. They share a listener, because Node warns at 11. */

const handlers = new Set<() => void>();

function runHandlers(): void {
  for (const handler of handlers) handler();
}

/** Returns a function that removes the handler. */
export function onBeforeExit(handler: () => void): () => void {
  if (handlers.size === 0) process.on("beforeExit", runHandlers);
  handlers.add(handler);
  return () => {
    if (handlers.delete(handler) && handlers.size === 0) process.off("beforeExit", runHandlers);
  };
}
