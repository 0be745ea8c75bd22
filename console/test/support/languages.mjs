// Runs a test in both languages. The test names controls in English, and the console's own messages translate those names.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";

const SOURCES = new URL("../../src/", import.meta.url);
const PAIR = /\[\s*"([^"\n]+)",\s*"([^"\n]+)",?\s*\]/g;
const files = readdirSync(SOURCES, { recursive: true }).filter((file) => /(messages|errors|reasons)\.ts$/.test(file));
const pairs = files.flatMap((file) => [...readFileSync(new URL(file, SOURCES), "utf8").matchAll(PAIR)].map((match) => match.slice(1)));

const escape = (text) => text.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&");

/** Returns a pattern for the message with this English text. A text that ends in "…" is the start of a message. */
function translate(english, language) {
  const isStart = english.endsWith("…");
  const matches = pairs.filter(([text]) => (isStart ? text.startsWith(english.slice(0, -1)) : text === english));
  assert.ok(matches.length, `no message has the text "${english}"`);
  const alternatives = matches.map((pair) => escape(pair[language === "en" ? 0 : 1])).join("|");
  return new RegExp(isStart ? alternatives : `^\\s*(${alternatives})\\s*$`);
}

/** Wraps the `test` of a fixture. The body receives the page, the function that translates, and `en` or `zh` for unique names. */
export function inBothLanguages(test) {
  return (name, body) => {
    for (const [language, locale] of [["en", "en-US"], ["zh", "zh-CN"]]) {
      test(`${name} (${language})`, { locale }, (page) => body(page, (english) => translate(english, language), language));
    }
  };
}
