<!-- @component Runs `saga check` on a definition, and lists its findings. -->
<script lang="ts">
  import { post, url } from "../../lib";
  import type { SagaCheck } from "../../lib/api";
  import { Badge, ErrorNotice, Notice } from "../../ui";
  import { m } from "./messages";

  const DEBOUNCE_MS = 300;
  const { text, tenant }: { text: string; tenant: string } = $props();

  let outcome: { check?: SagaCheck; error?: unknown } | undefined = $state.raw();
  const checked = $derived(text);
  // The tenant selects the stored sub-sagas and parents that are checked with the definition.
  const checkUrl = $derived(url("/saga/v1/check", { tenant }));

  $effect(() => {
    const body = checked;
    const target = checkUrl;
    let isCurrent = true;
    const timer = setTimeout(async () => {
      const result = await post<SagaCheck>(target, body).then((check) => ({ check }), (error) => ({ error }));
      if (isCurrent) outcome = result;
    }, DEBOUNCE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  });
</script>

<div class="stack tight" aria-busy={!outcome}>
  <ErrorNotice error={outcome?.error} />
  {#each outcome?.check?.findings ?? [] as { severity, rule, line, message, path }, index (index)}
    <div>
      <p class="row">
        <Badge tone={severity === "error" ? "bad" : "warn"}>{severity === "error" ? m.error : m.warning}</Badge>
        <code>{rule}</code>
        {#if line}<span class="muted small">{m.atLine(line)}</span>{/if}
      </p>
      <p lang="en">{message}</p>
      <p class="muted small" lang="en">{path.join(" → ")}</p>
    </div>
  {:else}
    {#if outcome?.check}<Notice tone="good">{m.noFindings}</Notice>{/if}
  {/each}
</div>
