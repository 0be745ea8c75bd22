// Decides from which configuration the instances of an application read a kind of rule. Sentinel does not report it.

import type { ItemKey } from "../configs/item";
import { areSameRules, includesRules } from "./compare";
import type { DataSource } from "./data-sources";
import type { Kind, Rule } from "./fields";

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

export type Source =
  | { type: "node" }
  | { type: "config"; config: DataSource }
  /** The instances have these rules from their code, a file or another server. */
  | { type: "application" }
  /** No instance has a rule of this kind, or none is running. */
  | { type: "none" }
  /** A change could remove rules that the user does not see, or reach only some instances. */
  | { type: "unclear"; reason: "unreachable" | "disagreement" | "ambiguous" | "differentSources" };

/** An instance with its rules of one kind. */
export interface Report {
  /** It is absent if the instance did not respond. */
  rules: Rule[] | undefined;
  /** The candidates that clients watch from the instance's IP address. */
  watched: DataSource[];
}

/** Returns the kind if the data ID has only the application's name and words such as `flow-rules`. */
export function kindByName(key: ItemKey, app: string): Kind | undefined {
  const dataId = key.data_id.toLowerCase();
  const rest = dataId.replace(app.toLowerCase(), "");
  const otherWords = rest.replace(/sentinel|rules?|json|flow|degrade|param|system|auth(ority)?|gw|gateway|api|group|[-_.]/g, "");
  return rest !== dataId && !otherWords ? KIND_WORDS.find(([, word]) => word.test(rest))?.[0] : undefined;
}

const wordsOf = (name: string) => `-${name.toLowerCase().replace(/[-_.:]/g, "-")}-`;

/** The name must consist of whole words of the data ID: `shutdown-rules` is not named after `own`. */
export const isNamedAfter = (key: ItemKey, app: string) => wordsOf(key.data_id).includes(wordsOf(app)) || !!kindByName(key, app);

/** Returns true if the data ID names one of the other applications instead of `app`. The longer of `cart` and `cart-admin` wins. */
export function belongsToOther(key: ItemKey, app: string, others: string[]): boolean {
  const named = others.filter((other) => wordsOf(other) !== wordsOf(app) && isNamedAfter(key, other));
  return named.some((other) => !isNamedAfter(key, app) || wordsOf(other).includes(wordsOf(app)));
}

/** Returns the candidates that can be the source of the rules that an instance reports. Several mean that it is ambiguous. */
function matchingSources(candidates: DataSource[], app: string, kind: Kind, reported: Rule[]): DataSource[] {
  const hasKindInName = ({ key }: DataSource) => kindByName(key, app) === kind;
  const hasAppInName = ({ key }: DataSource) => isNamedAfter(key, app);
  if (!reported.length) return candidates.filter((one) => hasKindInName(one) && !(one.rules.length && one.previousRules.length));

  // Another process on the same host can watch a configuration with similar rules, so an inexact match needs more evidence.
  const tiers = [
    (one: DataSource) => areSameRules(kind, one.rules, reported),
    (one: DataSource) => (hasAppInName(one) || one.isSpreading) && areSameRules(kind, one.previousRules, reported),
    // Sentinel skips invalid rules.
    (one: DataSource) => hasAppInName(one) && includesRules(kind, one.rules, reported),
  ];
  const matches = candidates.filter((one) => tiers.some((tier) => tier(one)));
  const narrow = (sources: DataSource[], isPreferred: (one: DataSource) => boolean) => (sources.some(isPreferred) ? sources.filter(isPreferred) : sources);
  return [hasKindInName, hasAppInName, ...tiers].reduce(narrow, matches);
}

export function findSource(app: string, kind: Kind, reports: Report[]): Source {
  const instances = reports.flatMap(({ rules, watched }) => (rules ? [{ rules, watched, matches: matchingSources(watched, app, kind, rules) }] : []));
  if (instances.some(({ matches }) => matches.length > 1)) return { type: "unclear", reason: "ambiguous" };

  // An instance without a match may only lag behind, unless it watches another configuration of this kind instead of the source.
  const reported = instances.find(({ rules }) => rules.length)?.rules ?? [];
  const config = instances.find(({ rules, matches }) => matches.length && (rules.length || !reported.length))?.matches[0];
  if (config) {
    const watchesOther = ({ watched }: Report) => !watched.includes(config) && watched.some(({ key }) => kindByName(key, app) === kind);
    const readsOther = instances.some(({ matches }) => matches.some((match) => match !== config)) || reports.some(watchesOther);
    return readsOther ? { type: "unclear", reason: "differentSources" } : { type: "config", config };
  }

  if (instances.length < reports.length) return { type: "unclear", reason: "unreachable" };
  if (instances.some(({ rules }) => !areSameRules(kind, rules, reported))) return { type: "unclear", reason: "disagreement" };
  return { type: reported.length ? "application" : "none" };
}
