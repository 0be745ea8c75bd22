<!-- @component Edits all rules that the instances of an application enforce, in Sentinel's JSON format. -->
<script lang="ts">
  import { Edit } from "../../lib";
  import { Action, Diff, Editor } from "../../ui";
  import { parseExact, stringifyExact } from "./exact-json";
  import { isObject } from "./fields";
  import { m } from "./messages";
  import { toText, withLocal } from "./rule-book";
  import { changedKinds, changedScopes, commandsOf, loadRules, publishRules, sourceScopes, type EnforcedRules } from "./rule-sources";
  import SourceNotice from "./SourceNotice.svelte";

  const { app, known }: { app: string; known?: EnforcedRules } = $props();

  const edit = new Edit<{ text: string }, EnforcedRules>({
    blank: { text: "" },
    multiline: ["text"],
    async read() {
      const source = await loadRules(app);
      // The rules always exist, if only as an empty object, so the version is never 0.
      return { form: { text: stringifyExact(source.book.local, 2) }, version: source.book.revision + 1, source };
    },
  });
  const rules = $derived(edit.base.source);

  const parsed = $derived.by(() => {
    try {
      return parseExact(edit.form.text);
    } catch {
      // The editor shows the syntax error.
      return undefined;
    }
  });
  const lists = $derived(isObject(parsed) && Object.values(parsed).every(Array.isArray) ? parsed : undefined);
  const changed = $derived(rules && lists && withLocal(rules.book, lists));
  const problem = $derived(parsed !== undefined && !lists ? { line: 1, message: m.notAnObject } : undefined);
</script>

<Action
  label={m.editJson}
  title={m.rulesOf(app)}
  submit={m.publish}
  wide
  {edit}
  onopen={() => edit.load()}
  command={rules && changed && commandsOf(rules, changed)}
  invalid={!changed}
  candidates={sourceScopes(app, known)}
  changes={rules && changed ? changedScopes(rules, changed) : []}
  run={(approval) => edit.save(async (_, { source }) => source && changed && publishRules(source, changed, approval))}
  done={m.published(app)}
>
  <Editor label={m.ruleList} language="json" {problem} maxHeight={360} bind:value={edit.form.text} />
  {#if rules && changed}
    <SourceNotice {rules} kinds={changedKinds(rules, changed)} />
    <Diff before={toText(rules.book)} after={toText(changed)} beforeLabel={m.current} afterLabel={m.edited} language="json" />
  {/if}
</Action>
