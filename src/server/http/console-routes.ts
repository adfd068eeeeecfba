/** Serves the web console's static files, and points `/` to them. */
import { readConsoleFile } from "../files.ts";
import { contentHeaders, textResponse } from "./responses.ts";
import type { HttpResponse, Route } from "./route.ts";

/** Each file has its own route, so no part of a request reaches the file system. */
export function consoleRoutes(): Route[] {
  const page = fileHandler("index.html", "text/html");
  const handlers = {
    // Health checks rely on a 200 from `/`, so it redirects browsers with Refresh instead of a 302.
    "/": () => linkToConsole(200, "Refresh", "0; url=console/"),
    "/console": () => linkToConsole(302, "Location", "console/"),
    "/console/": page,
    "/console/index.html": page,
    "/console/console.js": fileHandler("console.js", "text/javascript"),
    "/console/console.css": fileHandler("console.css", "text/css"),
    "/console/icon.svg": fileHandler("icon.svg", "image/svg+xml"),
  };
  return Object.entries(handlers).map(([path, handle]) => ({
    method: "GET",
    path,
    isPublic: true,
    handle,
  }));
}

function linkToConsole(status: number, header: string, value: string): HttpResponse {
  const response = textResponse(status, "This is an Everwrite node. Its console is at /console/\n");
  return { ...response, headers: { ...response.headers, [header]: value } };
}

function fileHandler(name: string, type: string): () => HttpResponse {
  const headers = {
    ...contentHeaders(`${type}; charset=utf-8`),
    "Content-Security-Policy": "default-src 'self'; frame-ancestors 'none'",
  };
  let body: Uint8Array | undefined;
  return () => {
    body ??= readConsoleFile(name);
    return { status: 200, headers, body };
  };
}
