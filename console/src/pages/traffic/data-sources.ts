// The configurations from which an application reads Sentinel rules.
//
// Sentinel has no command that names a data source. A Nacos data source listens to one configuration with a JSON list, so the
// candidates are the lists that clients watch from the instances' addresses.
// Source: alibaba/Sentinel:sentinel-extension/sentinel-datasource-nacos/.../NacosDataSource.java

import { get, isJson, RequestError, session, url } from "../../lib";
import type { ConfigItem, ListenedItem, ListenedList, Release } from "../../lib/api";
import { itemName, itemPath, type ItemKey } from "../configs/item";
import { areSameRules, includesRules } from "./compare";
import { parseExact } from "./exact-json";
import { isObject, type Kind, type Rule } from "./fields";

const ADDRESSES_MAX = 3;
const CANDIDATES_MAX = 50;
const OTHER_FORMATS = /\.(ya?ml|properties|xml|toml)$/i;
/** The words by which data IDs name a kind, as in the dashboard's `APP-flow-rules` and in Spring Cloud Alibaba's `rule-type`. */
const KIND_WORDS: [Kind, RegExp][] = [
  ["gw-api-group", /api/],
  ["gw-flow", /gw|gateway/],
  ["param", /param/],
  ["degrade", /degrade/],
  ["system", /system/],
  ["authority", /auth/],
  ["flow", /flow/],
];

export interface DataSource {
  key: ItemKey;
  /** It is absent if the application listens to a configuration that does not exist yet. */
  item?: ConfigItem;
  rules: Rule[];
  /** The rules of the previous release, which an instance can still have. */
  previousRules: Rule[];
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

async function readCandidate({ namespace, group, data_id }: ListenedItem, app: string): Promise<DataSource | undefined> {
  const key = { namespace, group, data_id };
  const item = await get<ConfigItem>(itemPath(key)).catch(ignoreMissing);
  const content = item?.live?.content ?? "";
  const rules = parseRules(content);
  // Spring also listens to many names that do not exist.
  if (!rules || (!content && !kindByName(key, app))) return undefined;

  const previous = Math.max(0, ...(item?.earlier ?? []).map(({ number }) => number));
  const release = previous ? await get<Release>(`${itemPath(key)}/releases/${previous}`).catch(ignoreMissing) : undefined;
  const isEditable = (!content || isJson(content, "[")) && !Object.keys(item?.grays ?? {}).length;
  return { key, item, rules, previousRules: parseRules(release?.content ?? "") ?? [], isEditable };
}

/** Returns the lists of rules that clients watch from these addresses, and that the user may read. */
export async function findCandidates(app: string, ips: string[]): Promise<DataSource[]> {
  if (!session.shows("config")) return [];
  const listen = (ip: string) => get<ListenedList>(url("/config/v1/listeners", { ip })).catch(ignoreMissing);
  const lists = await Promise.all([...new Set(ips)].slice(0, ADDRESSES_MAX).map(listen));
  const watched = new Map(lists.flatMap((list) => list?.items ?? []).map((item) => [itemName(item), item]));

  const possible = [...watched.values()].filter((item) => !OTHER_FORMATS.test(item.data_id));
  possible.sort((left, right) => Number(isNamedAfter(right, app)) - Number(isNamedAfter(left, app)));
  const candidates = await Promise.all(possible.slice(0, CANDIDATES_MAX).map((item) => readCandidate(item, app)));
  return candidates.filter((candidate) => !!candidate);
}

const isNamedAfter = (key: ItemKey, app: string) => key.data_id.toLowerCase().includes(app.toLowerCase());

/** Returns the kind if the data ID has only the application's name and words such as `flow-rules`. */
function kindByName(key: ItemKey, app: string): Kind | undefined {
  const rest = key.data_id.toLowerCase().replace(app.toLowerCase(), "");
  const otherWords = rest.replace(/sentinel|rules?|json|flow|degrade|param|system|auth(ority)?|gw|gateway|api|group|[-_.]/g, "");
  return isNamedAfter(key, app) && !otherWords ? KIND_WORDS.find(([, word]) => word.test(rest))?.[0] : undefined;
}

/** Returns the candidates that can be the source of the rules that an instance reports. Several mean that it is ambiguous. */
export function matchingSources(candidates: DataSource[], app: string, kind: Kind, reported: Rule[]): DataSource[] {
  const hasKindInName = ({ key }: DataSource) => kindByName(key, app) === kind;
  const hasAppInName = ({ key }: DataSource) => isNamedAfter(key, app);
  if (!reported.length) return candidates.filter((one) => hasKindInName(one) && !(one.rules.length && one.previousRules.length));

  const tiers = [
    (one: DataSource) => areSameRules(kind, one.rules, reported),
    (one: DataSource) => areSameRules(kind, one.previousRules, reported),
    // Sentinel skips invalid rules.
    (one: DataSource) => includesRules(kind, one.rules, reported),
  ];
  const matches = candidates.filter((one) => tiers.some((tier) => tier(one)));
  // Another application on the same host can have the same rules.
  const narrow = (sources: DataSource[], isPreferred: (one: DataSource) => boolean) => (sources.some(isPreferred) ? sources.filter(isPreferred) : sources);
  return [hasKindInName, hasAppInName, ...tiers].reduce(narrow, matches);
}
