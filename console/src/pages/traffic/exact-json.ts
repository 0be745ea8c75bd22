// JSON whose numbers keep their digits when the console writes it back.
//
// A JavaScript number would round the ID 1834567890123456789 and shorten 10.0. Such a number is held as a string that starts with a mark,
// because a string survives the copies and merges of a form. A real string that starts with the mark gets a second one.

/** The mark is an invisible character, so the view of a conflict can show the value as it is. */
const MARK = "\u2063";
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

export function parseExact(text: string): unknown {
  // Marking would turn an invalid number such as 01 into a valid string.
  JSON.parse(text);

  const marked = text.replace(TOKENS, (token) => {
    if (!token.startsWith('"')) return String(Number(token)) === token ? token : `"${MARK}${token}"`;
    return token.startsWith(`"${MARK}`) || token.startsWith('"\\u2063') ? `"${MARK}${token.slice(1)}` : token;
  });
  return JSON.parse(marked);
}

export function stringifyExact(value: unknown, indent?: string | number, replacer?: (key: string, value: unknown) => unknown): string {
  return JSON.stringify(value, replacer, indent).replace(TOKENS, (token) => {
    if (token.startsWith(`"${MARK}${MARK}`)) return `"${token.slice(2)}`;
    return /^"\u2063-?\d[\d.eE+-]*"$/.test(token) ? token.slice(2, -1) : token;
  });
}

/** Returns the digits of a marked number as a string, and any other value as it was in the JSON. */
export const unmarked = (value: unknown) => (typeof value === "string" && value.startsWith(MARK) ? value.slice(1) : value);
