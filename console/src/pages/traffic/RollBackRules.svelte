<!-- @component Restores an earlier revision of the node's rules, unless they have changed since the user saw the diff. -->
<script lang="ts">
  import { cli, Edit, put, scopes, url } from "../../lib";
  import { Action, Diff } from "../../ui";
  import { stringifyExact } from "./exact-json";
  import { KINDS } from "./fields";
  import { m } from "./messages";
  import { rulesPath, toText, type RuleBook } from "./rule-book";
  import { isManaged, loadRules, type EnforcedRules } from "./rule-sources";

  const { rules, old }: { rules: EnforcedRules; old: RuleBook } = $props();

  const toStored = (source: EnforcedRules) => ({ form: { text: toText(source.book) }, version: source.book.revision, source });
  const edit = new Edit({ blank: { text: "" }, multiline: ["text"], read: async () => toStored(await loadRules(rules.app)) });

  /** A kind from another source keeps its rules, unless the old revision has rules of that kind. */
  const restored = $derived.by(() => {
    const { book, sources } = edit.base.source ?? rules;
    const kept = KINDS.filter((kind) => sources[kind].type !== "node" && !isManaged(kind, old.local[kind]) && book.local[kind]);
    return { ...old, local: { ...old.local, ...Object.fromEntries(kept.map((kind) => [kind, book.local[kind]])) } };
  });

  function run() {
    const body = stringifyExact({ ...old.cluster, local: old.local });
    return edit.save((_, { version }) => put(url(rulesPath(rules.app), { expected_revision: version }), body));
  }
</script>

<Action
  label={m.rollBack}
  small
  wide
  effect={m.rollBackEffect(rules.app, old.revision)}
  command={cli("guard", "rules", "rollback", rules.app, { to: old.revision })}
  changes={scopes.rules(rules.app)}
  {edit}
  onopen={() => edit.load()}
  {run}
  done={m.rolledBack(old.revision)}
>
  <Diff before={edit.base.form.text} after={toText(restored)} beforeLabel={m.current} afterLabel={m.revisionNumber(old.revision)} language="json" />
</Action>
