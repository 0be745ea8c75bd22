// The page's single `/watch` event stream, which carries the responses of all subscribed paths.

import { RequestError } from "./errors";
import { parseJson, send } from "./request";
import { session } from "./session.svelte";

export interface Update {
  body?: unknown;
  error?: RequestError;
  /** The node's warning that the response may be incomplete or stale. */
  warning?: string | null;
}

type Listener = (update: Update) => void;

/** Watched on every page, so that the connection indicator works on pages without live data. `/livez` needs a role. */
const heartbeatPath = () => (session.hasLogin && !session.user?.role ? "/overview" : "/livez");
const RECONNECT_MS = 2000;

class Connection {
  /** Time of the last event, in milliseconds since the Unix epoch. */
  lastEventMs = $state(Date.now());
  isLost = $state(false);
  /** The error, if the node rejected the stream. */
  error: unknown = $state.raw();
  warnings: string[] = $state.raw([]);
}

export const connection = new Connection();

const subscriptions = new Map<string, { listeners: Set<Listener>; latest?: Update }>();
const polledWarnings = new Map<object, string>();
// An effect's teardown reads the previous value of reactive state, so the comparison uses this copy.
let shownWarnings = "";
let source: EventSource | undefined;
/** True if the stream was opened without subscriptions. It has dropped its first response, which a new subscriber needs. */
let isHeartbeatOnly = false;
let timer: ReturnType<typeof setTimeout> | undefined;

/** Calls `listener` with each new response for `path`. Returns a function that unsubscribes. */
export function subscribe(path: string, listener: Listener): () => void {
  const subscription = subscriptions.get(path) ?? { listeners: new Set() };
  subscriptions.set(path, subscription);
  subscription.listeners.add(listener);
  if (subscription.latest) listener(subscription.latest);
  connectAfter(0);
  return () => {
    subscription.listeners.delete(listener);
    connectAfter(0);
  };
}

/** The delay batches the subscriptions of one page into one request. */
function connectAfter(delayMs: number): void {
  clearTimeout(timer);
  timer = setTimeout(connect, delayMs);
}

function collectWarnings(): void {
  const streamed = [...subscriptions.values()].flatMap(({ latest }) => latest?.warning ?? []);
  const warnings = [...new Set([...streamed, ...polledWarnings.values()])];
  if (warnings.join() === shownWarnings) return;
  shownWarnings = warnings.join();
  connection.warnings = warnings;
}

/** Shows the warning of a polled response above the page, until `owner` replaces or clears it. */
export function setPolledWarning(owner: object, warning: string | null | undefined): void {
  if (warning) polledWarnings.set(owner, warning);
  else polledWarnings.delete(owner);
  collectWarnings();
}

function markAlive(): void {
  connection.lastEventMs = Date.now();
  connection.isLost = false;
  connection.error = undefined;
}

function dispatch(event: MessageEvent<string>): void {
  markAlive();
  const { path, status, body, gaps } = parseJson(event.data) as { path: string; status: number; body: unknown; gaps: string | null };
  const subscription = subscriptions.get(path);
  if (!subscription) return;
  const update = status === 200 ? { body, warning: gaps } : { error: new RequestError(status, body) };
  subscription.latest = update;
  for (const listener of subscription.listeners) listener(update);
  collectWarnings();
}

function connect(): void {
  for (const [path, { listeners }] of subscriptions) if (!listeners.size) subscriptions.delete(path);
  collectWarnings();
  // Browsers allow six connections per host. If hidden tabs kept their streams, six tabs would block all other requests.
  if (document.hidden) return source?.close();
  const paths = subscriptions.size ? [...subscriptions.keys()].sort() : [heartbeatPath()];
  const target = new URL(`/watch?${new URLSearchParams(paths.map((path) => ["path", path]))}`, location.href).href;
  if (source?.url === target && source.readyState !== EventSource.CLOSED && isHeartbeatOnly === !subscriptions.size) return;

  isHeartbeatOnly = !subscriptions.size;
  source?.close();
  const stream = new EventSource(target);
  source = stream;
  stream.onmessage = dispatch;
  stream.addEventListener("beat", markAlive);
  stream.onerror = () => {
    connection.isLost = true;
    // The browser reconnects after a lost connection, but not after an error response.
    if (stream.readyState !== EventSource.CLOSED) return;
    connectAfter(RECONNECT_MS);
    // `EventSource` does not expose the response, so a second request fetches the error.
    send("GET", target).then(
      (response) => response.body?.cancel(),
      (error) => (connection.error = error),
    );
  };
}

/** Opens the stream. The session must be loaded. */
export function startStream(): void {
  document.addEventListener("visibilitychange", connect);
  connectAfter(0);
}

/** Opens a new stream, because the node filters a stream by the rights that the user had when it was opened. */
export function restartStream(): void {
  source?.close();
  connectAfter(0);
}
