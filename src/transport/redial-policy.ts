/**
 * Decides when to replace an outbound connection that was dropped without a reset, as by a firewall
 * that lost its state. Silence alone is no proof, because the remote process may be paused. So the
 * connection is replaced only if it stays silent after a second one, the candidate, has opened.
 *
 * Times are counted in checks, so a pause of this process does not count as silence.
 */

export const redialCheckMs = 250;
const pingAfterChecks = 4;
const dialAfterChecks = 7;
/** A receiver acknowledges arriving bytes this often, which is just before the sender would ping. */
export const acknowledgeMs = (pingAfterChecks - 1) * redialCheckMs;
/** TCP doubles the delay between its SYNs, so a new attempt finds a restored link sooner. */
const dialEveryChecks = 3;
const replaceAfterChecks = 2;

export class RedialPolicy {
  #silentChecks = 0;
  /** Checks since the candidate opened. Undefined while none is open. */
  #candidateChecks: number | undefined;

  /** True from the first `dial` until `onReceived`. */
  get isSilent(): boolean {
    return this.#silentChecks >= dialAfterChecks;
  }

  /** Call when the connection opens or receives anything. The caller closes its candidates. */
  onReceived(): void {
    this.#silentChecks = 0;
    this.#candidateChecks = undefined;
  }

  /** Call after a dial that `check` did not ask for, such as the first, or when the candidate closes. */
  restartDialling(): void {
    this.#silentChecks = dialAfterChecks;
    this.#candidateChecks = undefined;
  }

  onCandidateOpen(): void {
    this.#candidateChecks ??= 0;
  }

  /** Call every `redialCheckMs`. */
  check(): "ping" | "dial" | "replace" | undefined {
    if (this.#candidateChecks !== undefined) {
      if (++this.#candidateChecks < replaceAfterChecks) return undefined;
      this.onReceived();
      return "replace";
    }
    const checks = ++this.#silentChecks;
    if (checks === pingAfterChecks) return "ping";
    return this.isSilent && (checks - dialAfterChecks) % dialEveryChecks === 0 ? "dial" : undefined;
  }
}
