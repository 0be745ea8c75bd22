// The fields of each kind of Sentinel rule. Forms and summaries are generated from these descriptions.

import { unmarked } from "./exact-json";
import type { f, kindNames } from "./messages";

export type Kind = keyof typeof kindNames;
export type Rule = Record<string, unknown>;
type Label = keyof typeof f;

export interface RuleField {
  /** The JSON key. A dot separates the key of a nested object from its field. */
  name: string;
  label: Label;
  type: "text" | "number" | "integer" | "checkbox" | "choice" | "list";
  /** The value that Sentinel assumes if the field is absent. */
  fallback?: unknown;
  required?: boolean;
  min?: number;
  max?: number;
  hint?: Label;
  suggestions?: string[];
  choices?: [value: number | undefined, label: Label][];
  /** The fields of each item of a list. */
  items?: RuleField[];
  /** The field applies only if this returns true. It receives the rule's values, including the fallbacks. */
  when?: (value: (name: string) => unknown) => boolean;
}

type More = Partial<RuleField>;
const text = (name: string, label: Label, more?: More): RuleField => ({ name, label, type: "text", ...more });
const number = (name: string, label: Label, more?: More): RuleField => ({ name, label, type: "number", min: 0, ...more });
const integer = (name: string, label: Label, more?: More): RuleField => ({ ...number(name, label, more), type: "integer" });
const checkbox = (name: string, label: Label, more?: More): RuleField => ({ name, label, type: "checkbox", fallback: false, ...more });

function choice(name: string, label: Label, choices: Record<number, Label>, more?: More): RuleField {
  return { name, label, type: "choice", fallback: 0, choices: Object.entries(choices).map(([value, text]) => [Number(value), text]), ...more };
}

/** Returns a condition that holds if the field has one of the values. */
const is = (name: string, ...values: unknown[]): More => ({ when: (value) => values.includes(value(name)) });

/** Only rules that limit the rate have a control behaviour. */
const behaves = (...behaviors: number[]): More => ({
  when: (value) => value("grade") === 1 && behaviors.includes(value("controlBehavior") as number),
});

const required = { required: true };
const resource = text("resource", "resource", required);
const grade = choice("grade", "thresholdType", { 0: "threads", 1: "qps" }, { fallback: 1 });
const threshold = number("count", "threshold", required);
const regex = checkbox("regex", "regex");
const shadow = checkbox("shadow", "shadow", { hint: "shadowHint" });
const cluster = [
  checkbox("clusterMode", "cluster"),
  integer("clusterConfig.flowId", "flowId", { ...required, min: 1, hint: "flowIdHint", ...is("clusterMode", true) }),
  choice("clusterConfig.thresholdType", "clusterThreshold", { 0: "perClient", 1: "global" }, is("clusterMode", true)),
  checkbox("clusterConfig.fallbackToLocalWhenFail", "fallback", { fallback: true, ...is("clusterMode", true) }),
];
const JAVA_TYPES = ["java.lang.String", "int", "long", "double", "float", "char", "byte", "short", "boolean"];
const attribute = choice("paramItem.parseStrategy", "attribute", { 0: "clientIp", 1: "host", 2: "header", 3: "urlParameter", 4: "cookie" });

export const FIELDS: Record<Kind, RuleField[]> = {
  flow: [
    resource,
    grade,
    threshold,
    text("limitApp", "caller", { fallback: "default", hint: "callerHint" }),
    choice("strategy", "strategy", { 0: "direct", 1: "related", 2: "chain" }),
    text("refResource", "relatedResource", { ...required, ...is("strategy", 1, 2) }),
    choice("controlBehavior", "behavior", { 0: "reject", 1: "warmUp", 2: "queue", 3: "warmUpQueue" }, is("grade", 1)),
    integer("warmUpPeriodSec", "warmUpSeconds", { fallback: 10, min: 1, ...behaves(1, 3) }),
    integer("maxQueueingTimeMs", "queueMs", { fallback: 500, min: 1, ...behaves(2, 3) }),
    regex,
    ...cluster,
    shadow,
  ],
  degrade: [
    resource,
    choice("grade", "breakerStrategy", { 0: "slowRatio", 1: "errorRatio", 2: "errorCount" }),
    number("count", "slowMs", { ...required, ...is("grade", 0) }),
    number("slowRatioThreshold", "ratio", { fallback: 1, max: 1, ...is("grade", 0) }),
    number("count", "ratio", { ...required, max: 1, ...is("grade", 1) }),
    number("count", "threshold", { ...required, ...is("grade", 2) }),
    integer("timeWindow", "openSeconds", { ...required, min: 1 }),
    integer("minRequestAmount", "minimumCalls", { fallback: 5, min: 1 }),
    integer("statIntervalMs", "windowMs", { fallback: 1000, min: 1 }),
    regex,
    shadow,
  ],
  param: [
    resource,
    integer("paramIdx", "paramIndex", { ...required, min: undefined }),
    grade,
    threshold,
    integer("durationInSec", "windowSeconds", { fallback: 1, min: 1 }),
    integer("burstCount", "burst", { fallback: 0 }),
    choice("controlBehavior", "behavior", { 0: "reject", 2: "queue" }, is("grade", 1)),
    integer("maxQueueingTimeMs", "queueMs", { fallback: 0, ...behaves(2) }),
    {
      name: "paramFlowItemList",
      label: "exceptions",
      type: "list",
      items: [text("object", "paramValue", required), text("classType", "paramType", { ...required, suggestions: JAVA_TYPES }), threshold],
    },
    regex,
    ...cluster,
    shadow,
  ],
  // Sentinel writes -1 for a limit that is not set.
  system: [
    number("qps", "inboundQps", { min: -1 }),
    integer("maxThread", "threads", { min: -1 }),
    integer("avgRt", "averageMs", { min: -1 }),
    number("highestSystemLoad", "load", { min: -1 }),
    number("highestCpuUsage", "cpu", { min: -1, max: 1 }),
    shadow,
  ],
  authority: [
    resource,
    choice("strategy", "listType", { 0: "allow", 1: "deny" }),
    text("limitApp", "callers", { ...required, hint: "callersHint" }),
    regex,
    shadow,
  ],
  "gw-flow": [
    resource,
    choice("resourceMode", "apiType", { 0: "route", 1: "apiGroup" }),
    grade,
    threshold,
    integer("intervalSec", "windowSeconds", { fallback: 1, min: 1 }),
    choice("controlBehavior", "behavior", { 0: "reject", 2: "queue" }, is("grade", 1)),
    integer("burst", "burst", { fallback: 0, ...behaves(0) }),
    integer("maxQueueingTimeoutMs", "queueMs", { fallback: 500, ...behaves(2) }),
    { ...attribute, fallback: undefined, choices: [[undefined, "noAttribute"], ...(attribute.choices ?? [])] },
    text("paramItem.fieldName", "fieldName", { ...required, ...is(attribute.name, 2, 3, 4) }),
    text("paramItem.pattern", "pattern", is(attribute.name, 0, 1, 2, 3, 4)),
    choice("paramItem.matchStrategy", "match", { 0: "exact", 2: "regular", 3: "contains" }, is(attribute.name, 0, 1, 2, 3, 4)),
  ],
  "gw-api-group": [
    text("apiName", "apiName", required),
    {
      name: "predicateItems",
      label: "paths",
      type: "list",
      required: true,
      items: [text("pattern", "pattern", required), choice("matchStrategy", "match", { 0: "exact", 1: "prefix", 2: "regular" })],
    },
  ],
};

export const KINDS = Object.keys(FIELDS) as Kind[];

export function isObject(value: unknown): value is Rule {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns the value of a field, or else its fallback. Numbers and flags that a file has as strings are converted. */
export function read(fields: RuleField[], rule: Rule, name: string): unknown {
  const field = fields.find((one) => one.name === name);
  const stored = name.split(".").reduce<unknown>((parent, key) => (isObject(parent) ? parent[key] : undefined), rule);
  const value = unmarked(stored) ?? field?.fallback;
  if (typeof value !== "string" || !field || field.type === "text") return value;
  if (field.type === "checkbox") return value === "true";
  return Math.abs(Number(value)) <= Number.MAX_SAFE_INTEGER ? Number(value) : value;
}

/** Sets a field. An empty value removes it, and also removes a nested object that has no other field. */
export function write(rule: Rule, name: string, value: unknown): void {
  const [key = "", nested] = name.split(".");
  if (nested) {
    const child = isObject(rule[key]) ? { ...rule[key] } : {};
    write(child, nested, value);
    write(rule, key, Object.keys(child).length ? child : undefined);
  } else if (value == null || value === "") delete rule[key];
  else rule[key] = value;
}

export function applicable(fields: RuleField[], rule: Rule): RuleField[] {
  return fields.filter((field) => field.when?.((name) => read(fields, rule, name)) ?? true);
}

/** Returns a copy without the fields that do not apply. Fields that the form does not have are kept. */
export function pruned(fields: RuleField[], rule: Rule): Rule {
  const copy = { ...rule };
  const kept = applicable(fields, rule).map((field) => field.name);
  for (const { name } of fields) if (!kept.includes(name)) write(copy, name, undefined);
  return copy;
}
