// The configurations from which an application reads Sentinel rules.
//
// Sentinel has no command that names a data source. A Nacos data source listens to one configuration with a JSON list, so the
// candidates are the lists that clients watch from the instances' addresses.
// Source: alibaba/Sentinel:sentinel-extension/sentinel-datasource-nacos/.../NacosDataSource.java

import { get, isJson, RequestError, session, url, type Rows } from "../../lib";
import type { ConfigItem, ListenedItem, ListenedList, Release, SentinelApplication } from "../../lib/api";
import { itemName, itemPath, type ItemKey } from "../configs/item";
import { parseExact } from "./exact-json";
import { isObject, type Rule } from "./fields";
import { belongsToOther, isNamedAfter, kindByName } from "./source-matching";

const ADDRESSES_MAX = 8;
const CANDIDATES_MAX = 50;
const OTHER_FORMATS = /\.(ya?ml|properties|xml|toml)$/i;
/** An instance can still report the previous rules for this long after a release. */
const SPREADING_MS = 60_000;

export interface DataSource {
  key: ItemKey;
  /** It is absent if the application listens to a configuration that does not exist yet. */
  item?: ConfigItem;
  rules: Rule[];
  /** The rules of the previous release, which an instance can still have. */
  previousRules: Rule[];
  /** True if the current release may not have reached all clients yet. */
  isSpreading: boolean;
  /** False if rewriting the list would lose comments, or would not reach the clients of a gray release. */
  isEditable: boolean;
}

export function ignoreMissing(error: unknown): undefined {
  if (!(error instanceof RequestError && error.status === 404)) throw error;
}

/** Parses a list of rules. Like fastjson, it accepts comments and trailing commas. */
function parseRules(content: string): Rule[] | undefined {
  const withoutComments = content.replace(/("(?:\\.|[^"\\])*")|\/\/.*|\/\*[^]*?\*\//g, "$1");
  const text = withoutComments.replace(/("(?:\\.|[^"\\])*")|,(?=\s*[\]}])/g, "$1").trim() || "[]";
  const list = isJson(text, "[") ? (parseExact(text) as unknown[]) : undefined;
  return list?.every(isObject) ? list : undefined;
}

async function readCandidate({ namespace, group, data_id, is_current }: ListenedItem, app: string): Promise<DataSource | undefined> {
  const key = { namespace, group, data_id };
  const item = await get<ConfigItem>(itemPath(key)).catch(ignoreMissing);
  const content = item?.live?.content ?? "";
  const rules = parseRules(content);
  // Spring also listens to many names that do not exist.
  if (!rules || (!content && !kindByName(key, app))) return undefined;

  const previous = Math.max(0, ...(item?.earlier ?? []).map(({ number }) => number));
  const release = previous ? await get<Release>(`${itemPath(key)}/releases/${previous}`).catch(ignoreMissing) : undefined;
  const isEditable = (!content || isJson(content, "[")) && !Object.keys(item?.grays ?? {}).length;
  const isSpreading = !is_current || Date.now() - (item?.live?.at_ms ?? 0) < SPREADING_MS;
  return { key, item, rules, previousRules: parseRules(release?.content ?? "") ?? [], isSpreading, isEditable };
}

/** Returns the configurations that clients watch from an address, without those of the other applications there. */
async function watchedAt(ip: string, app: string): Promise<ListenedItem[]> {
  const list = await get<ListenedList>(url("/config/v1/listeners", { ip })).catch(ignoreMissing);
  const items = list?.items.filter((item) => !OTHER_FORMATS.test(item.data_id)) ?? [];
  if (!items.length) return [];

  const { rows } = await get<Rows<SentinelApplication>>(url("/quota/v1/machines", { contains: ip }));
  const neighbours = rows.filter((machine) => machine.ip === ip).map((machine) => machine.app);
  return items.filter((item) => !belongsToOther(item, app, neighbours));
}

/** Returns the lists of rules that clients watch from each of the first addresses, and that the user may read. */
export async function findCandidates(app: string, ips: string[]): Promise<Map<string, DataSource[]>> {
  if (!session.shows("config")) return new Map();
  const addresses = [...new Set(ips)].slice(0, ADDRESSES_MAX);
  const lists = await Promise.all(addresses.map(async (ip) => ({ ip, items: await watchedAt(ip, app) })));

  // Of several listeners of one configuration, the map keeps the last, which must be one that lags if there is any.
  const listened = lists.flatMap(({ items }) => items).sort((left, right) => Number(right.is_current) - Number(left.is_current));
  const possible = [...new Map(listened.map((item) => [itemName(item), item])).values()];
  possible.sort((left, right) => Number(isNamedAfter(right, app)) - Number(isNamedAfter(left, app)));

  const candidates = await Promise.all(possible.slice(0, CANDIDATES_MAX).map((item) => readCandidate(item, app)));
  const byName = new Map(candidates.filter((one) => !!one).map((one) => [itemName(one.key), one]));
  return new Map(lists.map(({ ip, items }) => [ip, [...new Set(items.map(itemName))].flatMap((name) => byName.get(name) ?? [])]));
}
