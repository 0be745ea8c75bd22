// Names, paths and formats of configurations.

import { href, namespaceId, namespaceLabel, path, scopes, type Query } from "../../lib";
import type { Audience, ConfigItem, Release } from "../../lib/api";
import type { Language } from "../../ui";
import { m } from "./messages";

export interface ItemKey {
  namespace: string;
  group: string;
  data_id: string;
}

export const DEFAULT_GROUP = "DEFAULT_GROUP";
/** The name of the gray release that the console and the CLI create. Nacos clients create `beta` and `tag_TAG`. */
export const ROLLOUT = "rollout";
export const FORMATS = ["yaml", "properties", "json", "toml", "xml", "html", "text"];

export const itemName = (key: ItemKey) => `${namespaceId(key.namespace)}/${key.group}/${key.data_id}`;
/** The name for titles and sentences. Commands need `itemName`. */
export const itemLabel = (key: ItemKey) => `${namespaceLabel(key.namespace)}/${key.group}/${key.data_id}`;
export const itemPath = (key: ItemKey) => path`/config/v1/items/${namespaceId(key.namespace)}/${key.group}/${key.data_id}`;
export const itemLink = (key: ItemKey, query?: Query) => href(["configs", namespaceId(key.namespace), key.group, key.data_id], query);
export const editLink = (key: ItemKey, query?: Query) =>
  href(["configs", namespaceId(key.namespace), key.group, key.data_id, "edit"], query);

/** A clone, an import and an export need the right on all groups of their namespace. */
export const wholeNamespace = (namespace?: string) => scopes.config({ namespace, group: "*", data_id: "*" });

/** Returns the value for `expected_version`. A deleted item has only its history, and counts as absent. */
export const versionOf = (item: ConfigItem) => (item.live || Object.keys(item.grays).length ? item.revision : 0);

/** Returns the current release if promoting the gray release would revert it, because it was published later. */
export function releaseAfterGray(item: ConfigItem | undefined, gray: string): Release | undefined {
  const release = item?.grays[gray]?.release;
  return release && item.live && item.live.number > release.number && item.live.md5 !== release.md5 ? item.live : undefined;
}

/** Returns an error if a namespace, group or data ID has a character that the node rejects. */
export const nameError = (name: string) => !/^[\p{Alphabetic}\p{N}_.:-]*$/u.test(name) && m.invalidName;

/** Returns the format that the extension of a data ID implies. */
export function formatOfName(dataId: string): string | undefined {
  const extension = /\.(\w+)$/.exec(dataId)?.[1]?.toLowerCase().replace(/^yml$/, "yaml");
  return FORMATS.find((format) => format === extension);
}

export function languageOf(format: string | undefined): Language {
  return format && format !== "html" && FORMATS.includes(format) ? (format as Language) : "text";
}

/** Returns the language in which a release is displayed. Many clients publish without a format. */
export const releaseLanguage = (key: ItemKey, release?: Release | null) => languageOf(release?.about.type || formatOfName(key.data_id));

export function describeAudience(audience: Audience): string {
  if ("percent" in audience) return m.percentOfClients(audience.percent);
  return "ips" in audience ? m.clientsAt(audience.ips.join(", ")) : m.clientsWith(`${audience.label.name}=${audience.label.value}`);
}

/** Returns the CLI flags that select an audience. */
export function audienceFlags(audience: Audience): Record<string, string | number> {
  if ("percent" in audience) return audience;
  return "ips" in audience ? { ips: audience.ips.join(",") } : { label: `${audience.label.name}=${audience.label.value}` };
}
