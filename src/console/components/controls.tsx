/** Form controls that several pages share. */
import type { ComponentChildren, ComponentProps } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** Returns a ref whose element takes the keyboard focus when it is mounted. */
export function useInitialFocus<T extends HTMLElement>(isEnabled = true) {
  const ref = useRef<T>(null);
  useLayoutEffect(() => {
    if (isEnabled) ref.current?.focus();
  }, [isEnabled]);
  return ref;
}

export function Button(props: ComponentProps<"button">) {
  return <button type="button" {...props} />;
}

export function Form(props: { class: string; onSubmit(): void; children: ComponentChildren }) {
  const submit = (event: Event) => {
    event.preventDefault();
    props.onSubmit();
  };
  return (
    <form class={props.class} onSubmit={submit}>
      {props.children}
    </form>
  );
}

interface FieldProps {
  readonly label: string;
  readonly value: string;
  readonly placeholder?: string;
  readonly list?: string;
  readonly required?: boolean;
  readonly takesFocus?: boolean;
  onChange(value: string): void;
}

export function Field({ label, onChange, list = "", takesFocus = false, ...input }: FieldProps) {
  const ref = useInitialFocus<HTMLInputElement>(takesFocus);
  return (
    <label class="field">
      {label}
      <input
        {...input}
        {...(list ? { list } : {})}
        type="text"
        ref={ref}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </label>
  );
}

export function FormatPicker<T extends string>(props: {
  formats: readonly T[];
  selected: string;
  onSelect(format: T): void;
}) {
  return (
    <fieldset class="segmented" aria-label="Format">
      {props.formats.map((format) => (
        <Button
          key={format}
          aria-pressed={format === props.selected}
          onClick={() => props.onSelect(format)}
        >
          {format}
        </Button>
      ))}
    </fieldset>
  );
}
