// All rules of an application, and the requests that change them.
//
// The node keeps the rules that instances enforce (`local`) apart from those of the token server (`flow` and `param`). A cluster rule is
// in both places: instances need it to request tokens. The console shows it once, and changes both copies together if it may.

import { cli, formatValue, path, put, url } from "../../lib";
import type { NamespaceRules, WrittenRules } from "../../lib/api";
import { stringifyExact, unmarked } from "./exact-json";
import { applicable, FIELDS, isObject, KINDS, read, type Kind, type Rule, type RuleField } from "./fields";
import { f, m } from "./messages";

export const CLUSTER_KINDS = ["flow", "param"] as const;

export type Lists = Partial<Record<Kind, Rule[]>>;

export interface RuleBook {
  revision: number;
  local: Lists;
  cluster: Lists;
}

export interface Entry {
  kind: Kind;
  rule: Rule;
  /** The position in the local list. It is absent for a rule that only the token server has. */
  index?: number;
}

export const rulesPath = (app: string) => path`/quota/v1/rules/${app}`;

export function toBook(rules: NamespaceRules["rules"] = {}, revision = 0): RuleBook {
  const local = rules.local?.[0];
  const cluster = Object.fromEntries(CLUSTER_KINDS.map((kind) => [kind, (rules[kind] ?? []).filter(isObject)]));
  // A plain list that a script has stored holds flow rules.
  return { revision, cluster, local: Array.isArray(local) ? { flow: local } : isObject(local) ? local : {} };
}

const differs = (a: unknown, b: unknown) => JSON.stringify(a) !== JSON.stringify(b);
const ruleOf = (entry: Entry) => entry.rule;
export const servedEntry = (kind: Kind, rule: Rule): Entry => ({ kind, rule: { ...rule, clusterMode: true } });

export const valueOf = ({ kind, rule }: Entry, name: string) => read(FIELDS[kind], rule, name);
export const isShadow = (entry: Entry) => valueOf(entry, "shadow") === true;
export const nameOf = ({ rule }: Entry) => formatValue(unmarked(rule.resource ?? rule.apiName) ?? m.allResources);

/** Returns the flow ID of a cluster rule, or undefined for any other rule. */
export function flowIdOf(entry: Entry): unknown {
  return valueOf(entry, "clusterMode") === true ? valueOf(entry, "clusterConfig.flowId") : undefined;
}

export function entriesOf({ local, cluster }: RuleBook): Entry[] {
  return KINDS.flatMap((kind) => {
    const list = Array.isArray(local[kind]) ? local[kind] : [];
    const own: Entry[] = list.flatMap((rule, index) => (isObject(rule) ? [{ kind, rule, index }] : []));
    const ids = new Set(own.map(flowIdOf));
    const served = (cluster[kind] ?? []).map((rule) => servedEntry(kind, rule));
    return [...own, ...served.filter((entry) => !ids.has(flowIdOf(entry)))];
  });
}

/** Replaces the local rules, and updates the token server's copies of the cluster rules among them. */
export function withLocal(book: RuleBook, local: Lists): RuleBook {
  const clusterRules = (lists: Lists) => entriesOf({ ...book, local: lists, cluster: {} }).filter((entry) => flowIdOf(entry) !== undefined);
  const [before, after] = [clusterRules(book.local), clusterRules(local)];
  const cluster = CLUSTER_KINDS.map((kind) => {
    const ofKind = (entries: Entry[]) => entries.filter((entry) => entry.kind === kind);
    if (!differs(ofKind(before).map(ruleOf), ofKind(after).map(ruleOf))) return [kind, book.cluster[kind]];
    const ids = new Set(ofKind([...before, ...after]).map(flowIdOf));
    const others = (book.cluster[kind] ?? []).filter((rule) => !ids.has(flowIdOf(servedEntry(kind, rule))));
    return [kind, [...others, ...ofKind(after).filter((entry) => !isShadow(entry)).map(ruleOf)]];
  });
  return { ...book, local, cluster: Object.fromEntries(cluster) };
}

/** Returns the rules after `before` is replaced with `after`. Omit `before` to add a rule, and `after` to delete one. */
export function replaced(book: RuleBook, before: Entry | undefined, after: Entry | undefined): RuleBook {
  const kind = (after ?? before)?.kind ?? "flow";
  const added = after ? [after.rule] : [];
  if (before && before.index === undefined) {
    const others = (book.cluster[kind] ?? []).filter((rule) => flowIdOf(servedEntry(kind, rule)) !== flowIdOf(before));
    // The instances get such a rule from their own data source. A local list would overwrite the other rules of that source.
    const staysServed = !after || (flowIdOf(after) !== undefined && !isShadow(after));
    const changed = { ...book, cluster: { ...book.cluster, [kind]: staysServed ? [...others, ...added] : others } };
    return staysServed ? changed : replaced(changed, undefined, after);
  }
  const list = book.local[kind] ?? [];
  return withLocal(book, { ...book.local, [kind]: before?.index === undefined ? [...list, ...added] : list.toSpliced(before.index, 1, ...added) });
}

/** Stores the parts that have changed. The node rejects the request if `before` is no longer the current revision. */
export function publish(app: string, before: RuleBook, after: RuleBook): Promise<WrittenRules> {
  const kinds = CLUSTER_KINDS.filter((kind) => differs(before.cluster[kind], after.cluster[kind]));
  const body = Object.fromEntries<unknown>(kinds.map((kind) => [kind, after.cluster[kind]]));
  if (!kinds.length || differs(before.local, after.local)) body.local = after.local;
  return put(url(rulesPath(app), { expected_revision: before.revision, strict: true }), stringifyExact(body));
}

export function commandOf(app: string, before: RuleBook, after: RuleBook): string {
  const local = differs(before.local, after.local) && cli("guard", "rules", "put", app, "rules.json");
  const cluster = differs(before.cluster, after.cluster) && cli("quota", "put", "cluster-rules.json", { namespace: app });
  return [local, cluster].filter(Boolean).join("\n");
}

/** Formats the rules for a diff, with sorted keys. */
export function toText({ local, cluster }: RuleBook): string {
  const sorted = (_: string, value: unknown) => (isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value);
  const served = Object.entries(cluster).filter(([, rules]) => rules.length);
  return stringifyExact(served.length ? { ...local, tokenServer: Object.fromEntries(served) } : local, 2, sorted);
}

function describeField(field: RuleField, value: unknown): string {
  if (field.type === "checkbox") return `${f[field.label]}${value ? "" : " ✗"}`;
  const label = field.choices?.find(([one]) => one === value)?.[1];
  if (label) return f[label];
  return `${f[field.label]}: ${Array.isArray(value) ? value.length : formatValue(value)}`;
}

/** Describes the settings of a rule that differ from the defaults, and always its main choice. */
export function summaryOf(entry: Entry): string[] {
  const fields = applicable(FIELDS[entry.kind], entry.rule).filter(({ name }) => !["resource", "apiName", "shadow", "clusterMode"].includes(name));
  const main = fields.find(({ type }) => type === "choice");
  return fields.flatMap((field) => {
    const value = valueOf(entry, field.name);
    const isUnset = value === field.fallback || (entry.kind === "system" && value === -1) || (Array.isArray(value) && !value.length);
    return isUnset && field !== main ? [] : [describeField(field, value)];
  });
}

/** Returns the lowest QPS that the flow rules allow for all calls of a resource on this number of machines. */
export function limitOf(entries: Entry[], resource: string, machines: number, isWholeCluster: boolean): number | undefined {
  const limits = entries.flatMap((entry) => {
    const has = (name: string, value: unknown) => valueOf(entry, name) === value;
    if (entry.kind !== "flow" || !has("resource", resource) || !has("grade", 1) || !has("strategy", 0) || !has("limitApp", "default")) return [];
    const count = Number(valueOf(entry, "count"));
    if (has("clusterMode", true) && has("clusterConfig.thresholdType", 1)) return isWholeCluster ? [count] : [];
    return [count * machines];
  });
  return limits.length ? Math.min(...limits) : undefined;
}
