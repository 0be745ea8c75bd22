// Live admin API responses. The node pushes each change as a server-sent event.

export interface Answer {
  status: number;
  body: unknown;
  /** A warning that explains why the response may be incomplete or stale. */
  gaps: string | null;
}

class Live {
  answers: Record<string, Answer> = $state.raw({});
  /** Time of the last event from the node, in milliseconds since the Unix epoch. */
  seen = $state(Date.now());
  isConnected = $state(false);
  /** The error message, if the node rejected the event stream. */
  refused = $state("");
  /** The logged-in user, if the console has a login. */
  user: { name: string; role: string } | undefined = $state();
  now = $state(Date.now());
}

export const live = new Live();

let source: EventSource | undefined;
let wanted: string[] = [];
let again: ReturnType<typeof setTimeout> | undefined;

/** Subscribes to these admin API paths, replacing the previous subscription. */
export function watch(paths: string[]): void {
  const sorted = paths.filter((path, place) => paths.indexOf(path) === place).sort();
  if (sorted.join() === wanted.join()) return;
  wanted = sorted;
  connect();
}

function connect(): void {
  clearTimeout(again);
  source?.close();
  // Browsers allow six connections per host. If hidden tabs kept their streams, six tabs would block all other requests.
  if (document.hidden) return;
  const stream = new EventSource(`/watch?${wanted.map((path) => `path=${encodeURIComponent(path)}`).join("&")}`);
  source = stream;
  const heard = () => {
    live.seen = Date.now();
    live.isConnected = true;
    live.refused = "";
  };
  stream.onmessage = (event: MessageEvent<string>) => {
    heard();
    const { path, ...answer } = JSON.parse(event.data, exact) as Answer & { path: string };
    // Drop the responses of unsubscribed paths, so that they do not appear current when the user returns to a page.
    const kept = Object.entries(live.answers).filter(([known]) => wanted.includes(known));
    live.answers = { ...Object.fromEntries(kept), [path]: answer };
  };
  stream.addEventListener("beat", heard);
  stream.onerror = () => {
    live.isConnected = false;
    // The browser reconnects after a lost connection, but not after an error response.
    if (stream.readyState !== EventSource.CLOSED) return;
    again = setTimeout(connect, 2000);
    askWhy(stream.url).catch(() => {});
  };
}

/** Fetches the error, which `EventSource` does not expose. If the session has expired, a reload leads to the login form. */
async function askWhy(url: string): Promise<void> {
  const response = await fetch(url);
  if (response.ok) await response.body?.cancel();
  else if (response.status === 401) location.reload();
  else live.refused = wordsOf(await response.json()) ?? "";
}

/** Keeps integers beyond 2^53 as strings, because rounding would change IDs such as account numbers. */
function exact(_: string, value: unknown, parsed?: { source?: string }): unknown {
  return typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(parsed?.source ?? "") ? parsed?.source : value;
}

document.addEventListener("visibilitychange", connect);
setInterval(() => (live.now = Date.now()), 1000);

/** Returns the latest response for a path, or undefined if there is none yet or it is an error. */
export function read<T>(path: string): T | undefined {
  const answer = live.answers[path];
  return answer?.status === 200 ? (answer.body as T) : undefined;
}

/** Returns the distinct warnings about incomplete or stale data on the current page. */
export function gaps(): string[] {
  const all = Object.entries(live.answers).flatMap(([path, { gaps }]) => (gaps && wanted.includes(path) ? [gaps] : []));
  return all.filter((gap, place) => all.indexOf(gap) === place);
}

/** Returns the node's error message for a path, if the request failed. */
export function refusal(path: string): string | undefined {
  const answer = live.answers[path];
  if (!answer || answer.status === 200) return undefined;
  return wordsOf(answer.body) || (answer.status === 404 ? "Not found." : `The request failed with HTTP status ${answer.status}.`);
}

function wordsOf(body: unknown): string | undefined {
  if (typeof body === "string") return body;
  const why = (body as { error?: unknown } | null)?.error;
  return typeof why === "string" ? why : undefined;
}

/** Sends a request that changes state. Returns an error message, or undefined on success. */
export async function change(method: string, path: string, body?: unknown): Promise<string | undefined> {
  try {
    const response = await fetch(path, { method, body: body === undefined ? undefined : JSON.stringify(body) });
    if (response.ok) return undefined;
    const text = await response.text();
    try {
      return wordsOf(JSON.parse(text)) ?? text;
    } catch {
      return text || `The request failed with HTTP status ${response.status}.`;
    }
  } catch {
    return "The node did not respond. The change may or may not have been applied.";
  }
}
