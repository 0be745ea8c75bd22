// Names, colours and protection of namespaces.

import { loadPreference, savePreference } from "./storage";

export const PUBLIC_NAMESPACE = "public";

/** The node stores the public namespace as an empty string. */
export const namespaceId = (stored: string) => stored || PUBLIC_NAMESPACE;

export const NAMESPACE_TONES = ["neutral", "bad", "warn", "good", "info"] as const;
export type NamespaceTone = (typeof NAMESPACE_TONES)[number];

const PRODUCTION = /^(prod(uction)?|prd)\b|^(生产|线上|正式)/i;
/** Nacos generates a UUID if a namespace is created without an ID. */
const GENERATED_ID = /^[\da-f]{8}(-?[\da-f]{4}){3}-?[\da-f]{12}$/i;

let changes = $state(0);
let names: ReadonlyMap<string, string> = $state.raw(new Map());
let protectedIds: string[] = $state.raw([]);

export const isProtected = (stored: string) => protectedIds.includes(namespaceId(stored));

export function setProtectedNamespaces(ids: string[]): void {
  protectedIds = ids;
}

export function markProtected(stored: string): void {
  protectedIds = [...protectedIds, namespaceId(stored)];
}

export function setNamespaceNames(byId: ReadonlyMap<string, string>): void {
  names = byId;
}

/** Returns the name of a namespace for display, with its ID unless that is generated or says the same. */
export function namespaceLabel(stored: string): string {
  const id = namespaceId(stored);
  const name = names.get(id);
  if (!name || name.toLowerCase() === id.toLowerCase()) return id;
  if (!GENERATED_ID.test(id)) return `${name} (${id})`;
  const isUnique = [...names.values()].filter((other) => other === name).length === 1;
  return isUnique ? name : `${name} (${id.slice(0, 8)})`;
}

/** Returns the colour that the user chose in this browser. A namespace whose ID or name means production is red by default. */
export function namespaceTone(id: string): NamespaceTone {
  void changes;
  const chosen = NAMESPACE_TONES.find((tone) => tone === loadPreference(`namespace-tone:${id}`));
  return chosen ?? (PRODUCTION.test(id) || PRODUCTION.test(names.get(id) ?? "") ? "bad" : "neutral");
}

export function setNamespaceTone(id: string, tone: NamespaceTone): void {
  savePreference(`namespace-tone:${id}`, tone);
  changes++;
}
