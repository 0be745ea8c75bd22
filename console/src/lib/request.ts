// Requests to the admin API.

import { RequestError } from "./errors";

export type Query = Record<string, string | number | boolean | null | undefined>;

/** Encodes query parameters with a leading `?`. It omits empty strings, `false`, `null` and `undefined`. */
export function queryString(query: Query): string {
  const present = Object.entries(query).filter(([, value]) => value != null && value !== "" && value !== false);
  const pairs = present.map(([name, value]) => `${encodeURIComponent(name)}=${encodeURIComponent(String(value))}`);
  return pairs.length ? `?${pairs.join("&")}` : "";
}

export function url(base: string, query: Query): string {
  return base + queryString(query);
}

/** A template tag that encodes each value as one path segment: path`/job/v1/jobs/${name}`. */
export function path(parts: TemplateStringsArray, ...values: (string | number)[]): string {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/** Parses JSON and keeps integers beyond 2^53 as strings, because rounding would change IDs. */
export function parseJson(text: string): unknown {
  // A reviver makes parsing several times slower, so it runs only if the text can contain such an integer.
  if (!/[:,[]\s*-?\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value: unknown, context?: { source?: string }) =>
    typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source ?? "") ? context?.source : value,
  );
}

/** Returns true if the text is a JSON array (`[`) or object (`{`). */
export function isJson(text: string, opening: "[" | "{"): boolean {
  try {
    JSON.parse(text);
    return text.trimStart().startsWith(opening);
  } catch {
    return false;
  }
}

function parseBody(text: string): unknown {
  try {
    return parseJson(text);
  } catch {
    return text;
  }
}

/** The header in which a node explains why a response may be incomplete or stale. */
const STALE_HEADER = "diwan-stale";

let isLeaving = false;

/** Navigates to the login form after the session has ended. Later 401 responses do not reload, which would cancel the navigation. */
export function openLogin(): void {
  isLeaving = true;
  location.assign("/login");
}

/** Sends a request and returns the successful response. Strings and blobs are sent unchanged, other bodies as JSON. */
export async function send(method: string, target: string, body?: unknown): Promise<Response> {
  const isRaw = body === undefined || typeof body === "string" || body instanceof Blob;
  const init = isRaw ? { body } : { body: JSON.stringify(body), headers: { "content-type": "application/json" } };
  const response = await fetch(target, { method, ...init }).catch(() => {
    throw new RequestError(0, { code: "no_response" }, method);
  });
  if (response.ok) return response;
  const error = new RequestError(response.status, parseBody(await response.text()), method);
  error.warning = response.headers.get(STALE_HEADER);
  // The session has expired. A reload leads to the login form. A form keeps its input and shows the error instead.
  const hasExpired = response.status === 401 && method === "GET" && !isLeaving;
  if (hasExpired && !document.querySelector("dialog[open], [data-unsaved]")) location.reload();
  throw error;
}

async function request<T>(method: string, target: string, body?: unknown): Promise<T> {
  return parseBody(await (await send(method, target, body)).text()) as T;
}

/** Returns the body of a response, and the node's warning that it may be incomplete. */
export async function getWithWarning<T>(target: string): Promise<{ body: T; warning: string | null }> {
  const response = await send("GET", target);
  return { body: parseBody(await response.text()) as T, warning: response.headers.get(STALE_HEADER) };
}

export const get = <T>(target: string) => request<T>("GET", target);
export const post = <T = unknown>(target: string, body?: unknown) => request<T>("POST", target, body);
export const put = <T = unknown>(target: string, body?: unknown) => request<T>("PUT", target, body);
export const del = <T = unknown>(target: string, body?: unknown) => request<T>("DELETE", target, body);
