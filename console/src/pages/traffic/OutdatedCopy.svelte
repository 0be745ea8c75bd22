<!-- @component Warns if the token server's copy of the cluster rules differs from their data source, and updates that copy. -->
<script lang="ts">
  import { Edit, scopes } from "../../lib";
  import { Action, Diff, Notice } from "../../ui";
  import { m } from "./messages";
  import { commandOf, publish, toText, type RuleBook } from "./rule-book";
  import { loadRules, updatedCopy, type EnforcedRules } from "./rule-sources";

  const { rules }: { rules: EnforcedRules } = $props();

  const copyText = (book: RuleBook) => toText({ ...book, local: {} });
  const edit = new Edit<{ before: string; after: string }, EnforcedRules>({
    blank: { before: "", after: "" },
    multiline: ["before", "after"],
    async read() {
      const source = await loadRules(rules.app);
      const form = { before: copyText(source.stored), after: copyText(updatedCopy(source) ?? source.stored) };
      // The rules always exist, if only as an empty object, so the version is never 0.
      return { form, version: source.stored.revision + 1, source };
    },
  });
  const updated = $derived(updatedCopy(rules));

  const run = () =>
    edit.save(async (_, { source }) => {
      const book = source && updatedCopy(source);
      if (book) await publish(source.app, source.stored, book);
    });
</script>

{#if updated}
  <Notice tone="warn">
    <div class="row">
      {m.copyDiffers}
      <Action
        small
        wide
        label={m.updateCopy}
        effect={m.updateCopyEffect}
        command={commandOf(rules.app, rules.stored, updated)}
        changes={scopes.rules(rules.app)}
        {edit}
        onopen={() => edit.load()}
        {run}
        done={m.published(rules.app)}
      >
        <Diff before={edit.form.before} after={edit.form.after} beforeLabel={m.current} afterLabel={m.fromSource} language="json" />
      </Action>
    </div>
  </Notice>
{/if}
