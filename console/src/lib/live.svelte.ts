// Responses of the admin API that stay up to date for the lifetime of a component.

import { untrack } from "svelte";
import type { RequestError } from "./errors";
import { getWithWarning } from "./request";
import { setPolledWarning, subscribe, type Update } from "./stream.svelte";

export interface Resource<T> {
  /** The latest response. While only the query of the path changes, the previous response remains until the next one arrives. */
  readonly data: T | undefined;
  readonly error: RequestError | undefined;
  /** True until the first response for the current path arrives. */
  readonly loading: boolean;
}

/** A path, or a reactive function that returns one. No request is sent while the function returns a falsy value. */
export type Source = string | (() => string | false | undefined);

const pollers = new Set<() => void>();

/** Repeats the requests of all polled resources. Dialogs call it after each change. */
export function refresh(): void {
  for (const poller of pollers) poller();
}

let holds = 0;
/** The newest update of each resource that has arrived during a hold. */
const heldUpdates = new Map<object, () => void>();

/** Keeps all loaded resources unchanged until the returned function is called. */
export function holdUpdates(): () => void {
  holds++;
  // The caller may be an effect's teardown, which reads outdated state.
  return () =>
    queueMicrotask(() => {
      if (--holds) return;
      for (const apply of heldUpdates.values()) apply();
      heldUpdates.clear();
    });
}

function follow<T>(source: Source, start: (path: string, listener: (update: Update) => void) => () => void): Resource<T> {
  const path = $derived((typeof source === "string" ? source : source()) || "");
  let latest: (Update & { path: string }) | undefined = $state.raw();
  $effect(() => {
    const started = path;
    if (!started) return;

    let hasData = false;
    function listener(update: Update) {
      const apply = () => (latest = { ...update, path: started });
      if (holds && hasData) heldUpdates.set(listener, apply);
      else apply();
      hasData ||= !update.error;
    }
    const stop = untrack(() => start(started, listener));
    return () => {
      heldUpdates.delete(listener);
      stop();
    };
  });
  const data = $derived(latest?.path.split("?")[0] === path.split("?")[0] ? (latest?.body as T | undefined) : undefined);
  return {
    get data() {
      return data;
    },
    get error() {
      return latest?.path === path ? latest.error : undefined;
    },
    get loading() {
      return !!path && latest?.path !== path;
    },
  };
}

/** Subscribes to a path on the event stream. The node evaluates the path twice per second, so it must be cheap. */
export function live<T>(source: Source): Resource<T> {
  return follow(source, subscribe);
}

/** Requests a path every `intervalMs` while the tab is visible, and after each change. An interval of 0 disables the timer. */
export function poll<T>(source: Source, intervalMs: number): Resource<T> {
  return pollWith(source, intervalMs, getWithWarning<T>);
}

/** Like `poll`, for data that `request` gathers from several routes. It receives the value of `source`. */
export function pollWith<T>(source: Source, intervalMs: number, request: (key: string) => Promise<{ body: T; warning?: string | null }>): Resource<T> {
  return follow(source, (path, listener) => {
    let sequence = 0;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let body: T | undefined;
    async function load() {
      clearTimeout(timer);
      const own = ++sequence;
      const update: Update = await request(path).then(
        (response) => ({ body: (body = response.body), warning: response.warning }),
        // If the node is unreachable, the last response stays visible. The header shows its age.
        (error: RequestError) => (error.status === 0 && body !== undefined ? { body } : { error, warning: error.warning }),
      );
      if (own !== sequence) return;
      listener(update);
      setPolledWarning(load, update.warning);
      if (intervalMs) timer = setTimeout(tick, intervalMs);
    }
    function tick() {
      if (document.hidden) timer = setTimeout(tick, 1000);
      else void load();
    }
    pollers.add(load);
    void load();
    return () => {
      sequence++;
      clearTimeout(timer);
      pollers.delete(load);
      setPolledWarning(load, null);
    };
  });
}

/** Requests a path once, and again when the path changes or the user makes a change. */
export function fetched<T>(source: Source): Resource<T> {
  return poll(source, 0);
}

/** Passes the result of `load` to `listener` now and every `intervalMs` while the tab is visible. Returns a function that stops. */
export function repeat<T>(load: () => Promise<T>, intervalMs: number, listener: (result: T) => void): () => void {
  let isStopped = false;
  let timer = setTimeout(async function tick() {
    if (!document.hidden) {
      const result = await load();
      if (isStopped) return;
      listener(result);
    }
    timer = setTimeout(tick, document.hidden ? 1000 : intervalMs);
  });
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}
