<!-- @component Edits, enforces or deletes one rule. -->
<script lang="ts">
  import { untrack } from "svelte";
  import { common, scopes, type Approval } from "../../lib";
  import { Action } from "../../ui";
  import { FIELDS, pruned, type Rule } from "./fields";
  import { kindNames, m } from "./messages";
  import { isShadow, nameOf, replaced, type Entry } from "./rule-book";
  import { RuleEdit, storedRule } from "./rule-edit";
  import { changedScopes, commandsOf, type EnforcedRules } from "./rule-sources";
  import RuleForm from "./RuleForm.svelte";
  import SourceNotice from "./SourceNotice.svelte";

  type Change = (rule: Rule) => Entry | undefined;

  const { rules, entry }: { rules: EnforcedRules; entry: Entry } = $props();

  const { app } = untrack(() => rules);
  const { kind } = untrack(() => entry);
  const edit = new RuleEdit(app, kind);
  const seen = $derived(edit.base.source?.rules ?? rules);

  const storedIn = $derived.by(() => {
    const source = rules.sources[kind];
    const isInConfig = source.type === "config" && !isShadow(entry) && entry.index !== undefined;
    return isInConfig ? scopes.config(source.config.key) : scopes.rules(app);
  });

  const update: Change = (rule) => ({ kind, rule: pruned(FIELDS[kind], rule) });
  const enforce: Change = (rule) => ({ kind, rule: { ...rule, shadow: undefined } });
  const remove: Change = () => undefined;
  const preview = (change: Change) => replaced(seen.book, edit.base.source?.entry, change($state.snapshot(edit.form)));

  const shared = { small: true, edit, done: m.published(app), onopen: () => edit.start(storedRule(rules, entry)) };
  const propsOf = (change: Change) => ({
    ...shared,
    command: edit.base.source && commandsOf(seen, preview(change)),
    candidates: [storedIn],
    changes: [storedIn, ...(edit.base.source ? changedScopes(seen, preview(change)) : [])],
    run: (approval: Approval) => edit.publish(change, approval),
  });
</script>

{#if isShadow(entry)}
  <Action label={m.enforce} effect={m.enforceEffect(nameOf(entry), app)} {...propsOf(enforce)}>
    <SourceNotice rules={seen} kinds={[kind]} />
  </Action>
{/if}
<Action label={common.edit} title={m.editRule} submit={m.publish} wide {...propsOf(update)}>
  <RuleForm {kind} rules={seen} changed={preview(update)} bind:rule={edit.form} />
</Action>
<Action label={common.delete} danger effect={m.deleteEffect(kindNames[kind], nameOf(entry), app)} {...propsOf(remove)}>
  {#if !isShadow(entry)}<SourceNotice rules={seen} kinds={[kind]} />{/if}
</Action>
