// Formatting of times, numbers and names for display.

export function ago(now: number, ms: number): string {
  return `${span(Math.max(0, now - ms))} ago`;
}

/** Formats the time remaining until `ms`, such as "in 5 s" or "now". */
export function until(now: number, ms: number): string {
  return ms <= now + 500 ? "now" : `in ${span(ms - now)}`;
}

export function span(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const s = ms / 1000;
  if (s < 10) return `${s.toFixed(1)} s`;
  if (s < 120) return `${Math.round(s)} s`;
  if (s < 7200) return `${Math.round(s / 60)} min`;
  if (s < 172_800) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86_400)} days`;
}

export function clock(ms: number): string {
  const time = new Date(ms);
  if (Number.isNaN(time.getTime())) return "–";
  const hours = time.toTimeString().slice(0, 8);
  const day = new Date(ms - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 10);
  return Math.abs(Date.now() - ms) < 43_200_000 ? hours : `${day} ${hours}`;
}

/** Formats a number with its noun. A number that has not loaded yet is shown as "…", not as zero. */
export function count(number: number | undefined, one: string, many = `${one}s`): string {
  return `${number?.toLocaleString("en") ?? "…"} ${number === 1 ? one : many}`;
}

/** Prefixes a count with "More than" if its list was truncated. */
export function atLeast(isCut: boolean, counted: string): string {
  return isCut ? `More than ${counted}` : counted;
}

/** Returns a service's name without the registry's instance ID and group, and without SOFARPC's `@DEFAULT`. */
export function dataId(name: string): string {
  return (name.split("#@#")[0] ?? name).replace(/@DEFAULT$/, "");
}

/** Splits a service's name into its simple class name, its version suffix and its package. */
export function service(name: string): { short: string; rest: string; from: string } {
  const plain = dataId(name);
  const colon = plain.indexOf(":");
  const type = colon < 0 ? plain : plain.slice(0, colon);
  const dot = type.lastIndexOf(".");
  return { short: type.slice(dot + 1), rest: colon < 0 ? "" : plain.slice(colon), from: dot < 0 ? "" : type.slice(0, dot) };
}

export function text(value: unknown): string {
  return typeof value === "string" ? value : JSON.stringify(value) ?? "";
}

/** Quotes any string as a single shell word. */
export function quoted(name: string): string {
  return `'${name.replaceAll("'", "'\\''")}'`;
}

/** Adds `--admin` to a command if this node is not at the default address, where the command might reach another cluster. */
export function forThisNode(line: string): string {
  const asksNode = !/^diwan (server|new|demo)\b/.test(line);
  const admin = location.host.replace(/^localhost:/, "127.0.0.1:");
  return asksNode && location.protocol === "http:" && admin !== "127.0.0.1:8790" ? `${line} --admin ${admin.includes("[") ? quoted(admin) : admin}` : line;
}

/** Replaces bidirectional control characters, so that a name cannot reverse the rest of a sentence. */
export function straight(sentence: string): string {
  return sentence.replace(/[\u202a-\u202e\u2066-\u2069]/g, "\ufffd");
}
