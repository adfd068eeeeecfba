/** Links to the folders above the listed prefix, and switches between folders and the flat list. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { Button } from "../../components/controls.tsx";
import { pathOf } from "../../model/folders.ts";
import { navigate, type Route, routeHref } from "../../model/route.ts";

const views = [
  { view: "", title: "Folders" },
  { view: "flat", title: "Flat" },
] as const;

export function FolderPath({ route }: { route: Route }) {
  const path = [{ name: "All keys", prefix: "" }, ...pathOf(route.prefix)];
  const list = useRef<HTMLOListElement>(null);
  const shownPrefix = useRef(route.prefix);
  useLayoutEffect(() => {
    // Opening a folder removes the link that had the keyboard focus.
    if (shownPrefix.current !== route.prefix && document.activeElement === document.body)
      list.current?.querySelector<HTMLElement>("li:last-child a")?.focus();
    shownPrefix.current = route.prefix;
  }, [route.prefix]);
  return (
    <div class="row spread">
      <ol class="folder-path" aria-label="Folder path" ref={list}>
        {path.map(({ name, prefix }, i) => (
          <li key={prefix}>
            <a
              href={routeHref({ ...route, prefix })}
              aria-current={i === path.length - 1 && "location"}
            >
              {name}
            </a>
          </li>
        ))}
      </ol>
      <fieldset class="segmented" aria-label="View">
        {views.map(({ view, title }) => (
          <Button
            key={view}
            aria-pressed={view === route.view}
            onClick={() => navigate({ ...route, view })}
          >
            {title}
          </Button>
        ))}
      </fieldset>
    </div>
  );
}
