/** An express-session store on a consistent or `lww` bucket that has JSON values. */
import { callbackify } from "node:util";
import session from "express-session";

/** The cookie's remaining lifetime, or one day if the cookie has no expiry. */
const ttlOf = ({ cookie }) => Math.max(1, cookie.maxAge ?? 86_400_000);

export class EverwriteStore extends session.Store {
  constructor(bucket) {
    super();
    this.get = callbackify(async (id) => (await bucket.get(id)).value);
    this.set = callbackify((id, data) => bucket.set(id, data, { ttlMs: ttlOf(data) }));
    this.touch = callbackify(async (id, data) => {
      // `expire` rewrites the value on every replica, so wait until a tenth of the TTL has passed.
      if ((await bucket.ttl(id)) < 0.9 * ttlOf(data)) await bucket.expire(id, ttlOf(data));
    });
    // express-session omits the callback if the application calls `session.destroy()` without one.
    this.destroy = (id, done) => bucket.delete(id).then(() => done?.(), done ?? console.error);
  }
}
