/** Keeps the page, bucket, prefix, list view and selected key in the URL fragment. */
import { useLayoutEffect, useState } from "preact/hooks";
import { escapeKeyText } from "./bytes.ts";

export interface Route {
  readonly page: string;
  readonly bucket: string;
  readonly prefix: string;
  readonly key: string;
  /** The key list groups keys into folders unless this is "flat". */
  readonly view: "" | "flat";
}

let hasUnsavedEdits: (() => boolean) | undefined;

export function routeHref({ page, ...selection }: Route): string {
  const query = new URLSearchParams(Object.entries(selection).filter(([, value]) => value !== ""));
  return query.size === 0 ? `#/${page}` : `#/${page}?${query}`;
}

export function navigate(route: Route): void {
  location.hash = routeHref(route);
}

function parseRoute(hash: string): Route {
  const [, page = "overview", query] =
    /^#\/(overview|latency|top|buckets|keys|new)(\?.*)?$/.exec(hash) ?? [];
  const get = (name: string) => new URLSearchParams(query).get(name) ?? "";
  return {
    page,
    bucket: get("bucket"),
    prefix: escapeKeyText(get("prefix")),
    key: escapeKeyText(get("key")),
    view: get("view") === "flat" ? "flat" : "",
  };
}

/** While `check` returns true, leaving the editor or closing the tab asks for confirmation. */
export function setUnsavedEditsCheck(check: (() => boolean) | undefined): void {
  hasUnsavedEdits = check;
}

/** Returns false if the editor has unsaved changes, and the user chooses to keep them. */
export function confirmClosingEditor(): boolean {
  return !hasUnsavedEdits?.() || confirm("Discard your unsaved changes?");
}

export function useRoute(): Route {
  const [route, setRoute] = useState(() => parseRoute(location.hash));
  useLayoutEffect(() => {
    window.onhashchange = ({ oldURL }) => {
      const next = parseRoute(location.hash);
      const { prefix, view } = route;
      const closesEditor = routeHref({ ...next, prefix, view }) !== routeHref(route);
      if (closesEditor && !confirmClosingEditor()) {
        history.replaceState(null, "", oldURL);
      } else setRoute(next);
    };
    window.onbeforeunload = (event) => {
      if (hasUnsavedEdits?.()) event.preventDefault();
    };
  }, [route]);
  return route;
}
