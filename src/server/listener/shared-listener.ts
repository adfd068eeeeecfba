/** Returns one event listener for many emitters. It passes the emitter to `handle`. */
export function sharedListener<Emitter>(handle: (emitter: Emitter) => void): () => void {
  return function (this: Emitter) {
    handle(this);
  };
}
