// The edit of one rule. It conflicts only with a change of that rule, and is otherwise applied to the newest rules.

import { Edit, isSame, type Approval, type Stored } from "../../lib";
import { areSameRules } from "./compare";
import { FIELDS, type Kind, type Rule } from "./fields";
import { f } from "./messages";
import { entriesOf, nameOf, replaced, type Entry } from "./rule-book";
import { loadRules, publishRules, type EnforcedRules } from "./rule-sources";

/** A rule with all rules of its application. */
interface Located {
  rules: EnforcedRules;
  entry: Entry;
}

/** Rules have no version of their own. The revision of their source is sent instead. */
const EXISTS = 1;

export const storedRule = (rules: EnforcedRules, entry: Entry): Stored<Rule, Located> => ({ form: entry.rule, version: EXISTS, source: { rules, entry } });

/** Rules have no ID either. A rule has become the one with its kind and name that did not exist before. */
function findAgain({ rules: before, entry }: Located, now: EnforcedRules): Entry | undefined {
  const namesakes = (rules: EnforcedRules) => entriesOf(rules.book).filter((other) => other.kind === entry.kind && nameOf(other) === nameOf(entry));
  const isNew = ({ rule }: Entry) => !namesakes(before).some((old) => areSameRules(entry.kind, [old.rule], [rule]));
  const candidates = namesakes(now);
  return (
    candidates.find(({ rule }) => isSame(rule, entry.rule)) ??
    candidates.find(({ rule }) => areSameRules(entry.kind, [rule], [entry.rule])) ??
    candidates.find(isNew)
  );
}

export class RuleEdit extends Edit<Rule, Located> {
  readonly #app: string;

  constructor(app: string, kind: Kind) {
    super({
      blank: {},
      labels: Object.fromEntries(FIELDS[kind].map(({ name, label }) => [name, f[label]])),
      async read(_, base) {
        if (!base.source) return undefined;
        const rules = await loadRules(app);
        const entry = findAgain(base.source, rules);
        return entry && storedRule(rules, entry);
      },
    });
    this.#app = app;
  }

  /** Replaces the rule with the result of `change`, or deletes it if there is none. */
  publish(change: (rule: Rule) => Entry | undefined, approval: Approval): Promise<void> {
    return this.save(async (rule, { source }) => {
      // Without a source, the user has chosen to create a deleted rule again.
      const rules = source?.rules ?? (await loadRules(this.#app));
      await publishRules(rules, replaced(rules.book, source?.entry, change(rule)), approval);
    });
  }
}
