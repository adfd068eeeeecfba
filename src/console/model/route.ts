/** Keeps the page, bucket, prefix, list view, selected key and node in the URL fragment. */
import { useLayoutEffect, useState } from "preact/hooks";
import { escapeKeyText } from "./bytes.ts";

export interface Route {
  readonly page: string;
  readonly bucket: string;
  readonly prefix: string;
  readonly key: string;
  /** The key list groups keys into folders unless this is "flat". */
  readonly view: "" | "flat";
  /** The ID of the node that the Latency page shows. Empty or absent for all nodes. */
  readonly node?: string;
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
    node: /^[1-9]\d*$/.test(get("node")) ? get("node") : "",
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
    const shownEntry = navigation.currentEntry!.key;
    window.onhashchange = () => {
      const next = parseRoute(location.hash);
      const { prefix, view, node = "" } = route;
      const closesEditor = routeHref({ ...next, prefix, view, node }) !== routeHref(route);
      // Rewriting the URL instead would overwrite the history entry that Back has just reached.
      if (closesEditor && !confirmClosingEditor()) navigation.traverseTo(shownEntry);
      else setRoute(next);
    };
    window.onbeforeunload = (event) => {
      if (hasUnsavedEdits?.()) event.preventDefault();
    };
  }, [route]);
  return route;
}
