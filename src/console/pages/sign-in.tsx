/** Asks for a token after a 401. */
import { Form, useInitialFocus } from "../components/controls.tsx";
import { ErrorNotice, Notice } from "../components/feedback.tsx";
import { useAction } from "../model/action.ts";
import { signIn, storedToken } from "../model/api.ts";

export function SignIn({ onSignedIn }: { onSignedIn(): void }) {
  const input = useInitialFocus<HTMLInputElement>();
  const { run, isBusy, error } = useAction();
  const submit = () => run(() => signIn(input.current?.value.trim() ?? "").then(onSignedIn));
  return (
    <Form class="card sign-in" onSubmit={submit}>
      <header>
        <h1>Sign in</h1>
        <p class="muted">
          Enter a token from <code>kvctl token</code>. It is kept until you close this tab.
        </p>
      </header>
      {storedToken() !== null && (
        <Notice
          tone="warning"
          steps={['Enter another one, or create one with "kvctl token create".']}
        >
          Your token has expired or been revoked.
        </Notice>
      )}
      <label class="field">
        Token
        <input ref={input} type="password" autocomplete="off" required />
      </label>
      <ErrorNotice error={error} />
      <button type="submit" class="primary" disabled={isBusy}>
        Sign in
      </button>
    </Form>
  );
}
