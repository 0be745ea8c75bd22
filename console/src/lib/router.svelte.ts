// The current route, which is stored in the URL fragment: #/configs/public/DEFAULT_GROUP/shop.yaml?ns=public&tab=releases

import { untrack } from "svelte";
import { queryString, type Query } from "./request";

/** The pages that had another name in release 0.1. Bookmarks may still have those names. */
const RENAMED = new Map(Object.entries({ overview: "", configuration: "configs", queues: "topics", limits: "rules" }));

/** The state of each history entry that was shown. Only Back and Forward arrive at an entry that already has it. */
const VISITED = "visited";

function currentHash(): string {
  const renamed = RENAMED.get(location.hash.split(/[/?]/)[1] ?? "");
  if (renamed !== undefined) history.replaceState(null, "", `#/${renamed}`);
  if (history.state !== VISITED) history.replaceState(VISITED, "");
  return location.hash;
}

let hash = $state(currentHash());
/** The open dialogs register here. A guard returns true to stay on the page, and can leave later with `history.back()`. */
export const leaveGuards = new Set<() => boolean>();

window.addEventListener("hashchange", () => {
  // The browser has already moved and cannot be stopped, so the current page is put on top of the target.
  const isBackOrForward = history.state === VISITED && location.hash !== hash;
  if (isBackOrForward && [...leaveGuards].some((stays) => stays())) history.pushState(VISITED, "", hash || "#");
  else hash = currentHash();
});

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

class Route {
  /** The encoded path without the query. */
  readonly path = $derived(hash.replace(/^#\/?/, "").split("?")[0] ?? "");
  /** The decoded path segments: `["jobs", "nightly"]` for `#/jobs/nightly`. */
  readonly segments = $derived(this.path.split("/").filter(Boolean).map(decode));
  readonly query = $derived(new URLSearchParams(hash.includes("?") ? hash.slice(hash.indexOf("?") + 1) : ""));
  /** The namespace that is selected in the header. An empty string selects all namespaces. */
  readonly namespace = $derived(this.query.get("ns") ?? "");
}

export const route = new Route();

/** Returns a link to a page. The link keeps the selected namespace. */
export function href(segments: string | (string | number)[], query: Query = {}): string {
  const path = [segments].flat().map(encodeURIComponent).join("/");
  return `#/${path}${queryString({ ns: route.namespace, ...query })}`;
}

export function navigate(link: string, { replace = false } = {}): void {
  if (replace) history.replaceState(VISITED, "", link);
  else location.hash = link;
  hash = location.hash;
}

/** Returns a link to the current page with changed query parameters. An empty value removes its parameter. */
export function withQuery(changes: Query): string {
  return `#/${route.path}${queryString({ ...Object.fromEntries(route.query), ...changes })}`;
}

/** Changes query parameters without adding an entry to the browser's history. */
export function setQuery(changes: Query): void {
  untrack(() => navigate(withQuery(changes), { replace: true }));
}

/** Returns a query parameter as a bindable value. Setting it also returns the page's table to its first page. */
export function param(name: string, fallback = ""): { value: string } {
  return {
    get value() {
      return route.query.get(name) ?? fallback;
    },
    set value(value) {
      setQuery({ page: undefined, [name]: value === fallback ? undefined : value });
    },
  };
}
