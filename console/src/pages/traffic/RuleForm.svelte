<!-- @component The fields of a rule, with the source that receives it and the resulting changes. -->
<script lang="ts">
  import { fetched, selector, session, url } from "../../lib";
  import type { QueryResult } from "../../lib/api";
  import { Diff } from "../../ui";
  import { FIELDS, type Kind, type Rule } from "./fields";
  import { m } from "./messages";
  import Replay from "./Replay.svelte";
  import { entriesOf, isShadow, toText, type RuleBook } from "./rule-book";
  import type { EnforcedRules } from "./rule-sources";
  import RuleFields from "./RuleFields.svelte";
  import SourceNotice from "./SourceNotice.svelte";

  let { kind, rule = $bindable(), rules, changed }: { kind: Kind; rule: Rule; rules?: EnforcedRules; changed?: RuleBook } = $props();

  // Only the metrics store remembers the idle resources of a Rust application.
  const query = (app: string) => `group by (resource) (last_over_time(${selector("sentinel_passed_total", { app })}[1d]))`;
  const measured = fetched<QueryResult>(() => rules && session.shows("metrics") && url("/metrics/v1/query", { query: query(rules.app) }));
  const suggestions = $derived.by(() => {
    const names = [
      ...(rules?.instances.flatMap(({ resources }) => resources) ?? []),
      ...(measured.data?.series.map(({ labels }) => labels.resource) ?? []),
      ...(rules ? entriesOf(rules.book).map((entry) => entry.rule.resource) : []),
    ];
    return [...new Set(names.filter((name) => typeof name === "string"))].sort();
  });
</script>

{#if rules && !isShadow({ kind, rule })}<SourceNotice {rules} kinds={[kind]} />{/if}
{#key kind}<RuleFields fields={FIELDS[kind]} resources={suggestions} bind:rule />{/key}
{#if rules && changed}
  {#if session.can("operator") && typeof rule.resource === "string" && !kind.startsWith("gw-")}
    <Replay resource={rule.resource} rules={changed.local} />
  {/if}
  <details>
    <summary>{m.changes}</summary>
    <Diff before={toText(rules.book)} after={toText(changed)} beforeLabel={m.current} afterLabel={m.edited} language="json" />
  </details>
{/if}

<style>
  summary { margin-bottom: 8px; color: var(--accent); cursor: pointer; }
</style>
