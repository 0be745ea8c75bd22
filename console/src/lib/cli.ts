// The command lines that are equivalent to the console's actions.

const DEFAULT_ADMIN = "127.0.0.1:8790";

/** Quotes a string as one shell word, unless it needs no quotes. */
export function shellQuote(word: string): string {
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

type Word = string | number | false | null | undefined;
type Flags = Record<string, Word | true | string[]>;

function flagWords(flags: Flags): Word[] {
  return Object.entries(flags).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => {
      if (value === true) return [`--${name}`];
      if (value === false || value == null || value === "") return [];
      return String(value).startsWith("-") ? [`--${name}=${value}`] : [`--${name}`, value];
    }),
  );
}

/** Adds `--admin` to a `diwan` command if this node is not at the default address, where the command might reach another cluster. */
export function withAdminAddress(command: string): string {
  const admin = location.host.replace(/^localhost:/, "127.0.0.1:");
  return location.protocol === "http:" && admin !== DEFAULT_ADMIN ? `${command} --admin ${shellQuote(admin)}` : command;
}

/** Builds a `diwan` command for this node: `cli("job", "trigger", name, { params, wait: true })`. Empty flags are omitted. */
export function cli(...parts: (Word | Flags)[]): string {
  const words = parts.flatMap((part) => (typeof part === "object" && part ? flagWords(part) : [part]));
  return withAdminAddress(["diwan", ...words.filter((word) => word !== false && word != null).map((word) => shellQuote(String(word)))].join(" "));
}

/** Builds a `curl` command for an action that has no `diwan` command. It addresses the loopback port of a node. */
export function curl(method: string, target: string, body?: unknown): string {
  const origin = location.protocol === "http:" ? location.origin : `http://${DEFAULT_ADMIN}`;
  const text = typeof body === "string" ? body : JSON.stringify(body);
  const data = body === undefined ? [] : ["-H", "Content-Type: application/json", "-d", text];
  return ["curl", "-X", method, origin + target, ...data].map(shellQuote).join(" ");
}
