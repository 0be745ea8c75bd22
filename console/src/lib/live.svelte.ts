// What the node answers, told by it as soon as it changes.

export interface Answer {
  status: number;
  body: unknown;
  /** What may be missing in it, and why. */
  gaps: string | null;
}

class Live {
  answers: Record<string, Answer> = $state.raw({});
  /** When the node was last heard of. */
  seen = $state(Date.now());
  isConnected = $state(false);
  /** Why the node tells this page nothing. */
  refused = $state("");
  /** Who has logged in, where there is a login. */
  user: { name: string; role: string } | undefined = $state();
  now = $state(Date.now());
}

export const live = new Live();

let source: EventSource | undefined;
let wanted: string[] = [];
let again: ReturnType<typeof setTimeout> | undefined;

/** From now on these questions, and no others, have their newest answers. */
export function watch(paths: string[]): void {
  const sorted = paths.filter((path, place) => paths.indexOf(path) === place).sort();
  if (sorted.join() === wanted.join()) return;
  wanted = sorted;
  connect();
}

function connect(): void {
  clearTimeout(again);
  source?.close();
  // A browser has six connections to a node: with one for each tab, the seventh would not load and no action would be sent.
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
    // What nobody follows any more would be taken for news when somebody comes back to it.
    const kept = Object.entries(live.answers).filter(([known]) => wanted.includes(known));
    live.answers = { ...Object.fromEntries(kept), [path]: answer };
  };
  stream.addEventListener("beat", heard);
  stream.onerror = () => {
    live.isConnected = false;
    // A refusal ends the stream for good; a lost connection is made again by the browser.
    if (stream.readyState !== EventSource.CLOSED) return;
    again = setTimeout(connect, 2000);
    askWhy(stream.url).catch(() => {});
  };
}

/** A stream does not say why it was refused. If a login has ended, the node sends who asks for the page to its form. */
async function askWhy(url: string): Promise<void> {
  const response = await fetch(url);
  if (response.ok) await response.body?.cancel();
  else if (response.status === 401) location.reload();
  else live.refused = wordsOf(await response.json()) ?? "";
}

/** A whole number beyond 2^53 stays the text that it was: rounded, it would be another account or order. */
function exact(_: string, value: unknown, parsed?: { source?: string }): unknown {
  return typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(parsed?.source ?? "") ? parsed?.source : value;
}

document.addEventListener("visibilitychange", connect);
setInterval(() => (live.now = Date.now()), 1000);

/** The newest answer to a question: undefined before the first one, and if it was refused. */
export function read<T>(path: string): T | undefined {
  const answer = live.answers[path];
  return answer?.status === 200 ? (answer.body as T) : undefined;
}

/** What may be missing in the answers that are shown, or old. */
export function gaps(): string[] {
  const all = Object.entries(live.answers).flatMap(([path, { gaps }]) => (gaps && wanted.includes(path) ? [gaps] : []));
  return all.filter((gap, place) => all.indexOf(gap) === place);
}

/** Why there is no answer, in the node's own words. */
export function refusal(path: string): string | undefined {
  const answer = live.answers[path];
  if (!answer || answer.status === 200) return undefined;
  return wordsOf(answer.body) || (answer.status === 404 ? "There is nothing of that name." : `the node answers ${answer.status}`);
}

function wordsOf(body: unknown): string | undefined {
  if (typeof body === "string") return body;
  const why = (body as { error?: unknown } | null)?.error;
  return typeof why === "string" ? why : undefined;
}

/** Changes something. What went wrong, in the node's own words. */
export async function change(method: string, path: string, body?: unknown): Promise<string | undefined> {
  try {
    const response = await fetch(path, { method, body: body === undefined ? undefined : JSON.stringify(body) });
    if (response.ok) return undefined;
    const text = await response.text();
    try {
      return wordsOf(JSON.parse(text)) ?? text;
    } catch {
      return text || `the node answers ${response.status}`;
    }
  } catch {
    return "the node does not answer: whether it was done is unknown";
  }
}
