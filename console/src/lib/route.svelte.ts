// The current route, which is stored in the URL fragment: #/sagas/P-91?filter=order

class Route {
  page = $state("overview");
  /** ID of the selected item, or an empty string for the list. */
  id = $state("");
  filter = $state("");
}

export const route = new Route();

export function link(page: string, id = "", filter = ""): string {
  const query = filter ? `?filter=${encodeURIComponent(filter)}` : "";
  return `#/${page}${id ? `/${encodeURIComponent(id)}` : ""}${query}`;
}

function parse(): void {
  const [path = "", query = ""] = location.hash.slice(2).split("?");
  const slash = path.indexOf("/");
  const page = slash < 0 ? path : path.slice(0, slash);
  const id = slash < 0 ? "" : path.slice(slash + 1);
  route.page = page || "overview";
  try {
    route.id = decodeURIComponent(id);
  } catch {
    route.id = id;
  }
  route.filter = new URLSearchParams(query).get("filter") ?? "";
}

window.addEventListener("hashchange", parse);
parse();

/** Sets the filter without adding an entry to the browser's history. */
export function setFilter(text: string): void {
  route.filter = text;
  window.history.replaceState(null, "", link(route.page, route.id, text));
}
