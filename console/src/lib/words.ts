// Times, numbers and names as people read them.

export function ago(now: number, ms: number): string {
  return `${span(Math.max(0, now - ms))} ago`;
}

/** Until a time, or that it is now. */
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

/** What is not known yet is not none. */
export function count(number: number | undefined, one: string, many = `${one}s`): string {
  return `${number?.toLocaleString("en") ?? "…"} ${number === 1 ? one : many}`;
}

/** Of a list that may be cut. */
export function atLeast(isCut: boolean, counted: string): string {
  return isCut ? `More than ${counted}` : counted;
}

/** A service as its clients name it: without the registry's instance and group, and SOFARPC's `@DEFAULT`. */
export function dataId(name: string): string {
  return (name.split("#@#")[0] ?? name).replace(/@DEFAULT$/, "");
}

/** A service's name: what tells it apart, and its package. */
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

/** A name as one word of a shell, whatever is in it. */
export function quoted(name: string): string {
  return `'${name.replaceAll("'", "'\\''")}'`;
}

/** A command for the node that shows this page. Without `--admin` it would ask whichever has the default address, maybe one of another cluster. */
export function forThisNode(line: string): string {
  const asksNode = !/^diwan (server|new|demo)\b/.test(line);
  const admin = location.host.replace(/^localhost:/, "127.0.0.1:");
  return asksNode && location.protocol === "http:" && admin !== "127.0.0.1:8790" ? `${line} --admin ${admin.includes("[") ? quoted(admin) : admin}` : line;
}

/** A sentence with names in it, whose marks for the direction of writing would turn the rest around: they are shown, not obeyed. */
export function straight(sentence: string): string {
  return sentence.replace(/[\u202a-\u202e\u2066-\u2069]/g, "\ufffd");
}
