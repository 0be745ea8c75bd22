// Typed messages in English and Simplified Chinese.

import { loadPreference, savePreference } from "./storage";

export type Locale = "en" | "zh-CN";

function preferredLocale(): Locale {
  const preferred = [loadPreference("locale") ?? "", ...navigator.languages].find((tag) => /^(en|zh)\b/i.test(tag));
  return preferred?.toLowerCase().startsWith("zh") ? "zh-CN" : "en";
}

let current = $state(preferredLocale());

export const locale = {
  get current(): Locale {
    return current;
  },
  set current(value: Locale) {
    current = value;
    savePreference("locale", value);
  },
};

// The English function declares the parameter types for both languages.
// eslint-disable-next-line @typescript-eslint/no-explicit-any
type Template = (...args: any[]) => string;
type Translations = readonly [english: string, chinese: string] | readonly [english: Template, chinese: Template];
type Messages<T extends Record<string, Translations>> = { readonly [K in keyof T]: T[K][0] extends string ? string : T[K][0] };

/** Returns an object whose properties are the messages in the current language. A missing translation is a type error. */
export function defineMessages<T extends Record<string, Translations>>(translations: T): Messages<T> {
  const messages = Object.create(null);
  for (const [key, [english, chinese]] of Object.entries(translations)) {
    Object.defineProperty(messages, key, { enumerable: true, get: () => (current === "en" ? english : chinese) });
  }
  return messages;
}

/** Translates a value that the node sent, such as a state. A value without a message is returned unchanged, or as `fallback`. */
export function translate(messages: object, key: string, fallback = key): string {
  const message = (messages as Record<string, unknown>)[key];
  return typeof message === "string" ? message : fallback;
}

/** Converts messages to the options of a drop-down list. */
export function optionsOf<Key extends string>(messages: Record<Key, string>): { value: Key; label: string }[] {
  return Object.entries<string>(messages).map(([value, label]) => ({ value: value as Key, label }));
}

/** Formats a count with an English noun: "1 job", "2,000 jobs". */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${count.toLocaleString("en")} ${count === 1 ? one : many}`;
}
