<script lang="ts">
  import { common, fetched, href, param, path, route, session, url } from "../../lib";
  import type { SagaDefinition } from "../../lib/api";
  import { Card, Editor, Load, Page, Select } from "../../ui";
  import DefineAction from "./DefineAction.svelte";
  import { indented } from "./definition";
  import Diagram from "../../ui/diagram/Diagram.svelte";
  import Findings from "./Findings.svelte";
  import { m } from "./messages";
  import StartAction from "./StartAction.svelte";
  import { waitNote } from "./waits";

  const { name }: { name: string } = $props();

  const number = param("number");
  const resource = fetched<SagaDefinition>(() =>
    url(path`/saga/v1/machines/${name}`, { tenant: route.query.get("tenant"), number: number.value }),
  );
  // The newest version has no number in the URL, so the page follows later versions.
  const versions = $derived(
    (resource.data?.versions ?? [])
      .map((version, index, all) => ({
        value: index + 1 < all.length ? String(index + 1) : "",
        label: m.numberedVersion(index + 1, version),
      }))
      .reverse(),
  );
  const text = $derived(indented(resource.data?.text ?? ""));
  const crumbs = [
    { label: m.title, href: href("sagas") },
    { label: m.machines, href: href("sagas", { tab: "machines" }) },
  ];
</script>

<Page title={name} {crumbs}>
  {#snippet badges()}
    {#if resource.data}<Select label={common.version} options={versions} bind:value={number.value} />{/if}
  {/snippet}
  {#snippet actions()}
    {#if resource.data}
      <a class="button" href={href("sagas", { machine: name })}>{m.instances}</a>
      <DefineAction definition={{ ...resource.data, text }} />
      {#if !number.value}<StartAction machine={resource.data} />{/if}
    {/if}
  {/snippet}
  <Load {resource}>
    {#snippet children({ drawing, tenant })}
      <div class="columns">
        <div class="stack">
          {#if session.can("operator")}<Card title={m.check}><Findings {text} {tenant} /></Card>{/if}
          <Card title={m.definition}><Editor readonly label={m.definition} language="json" value={text} /></Card>
        </div>
        <Card title={m.diagram}><Diagram {drawing} title={m.diagram} noteOf={(state) => waitNote(state) ?? state.note} /></Card>
      </div>
    {/snippet}
  </Load>
</Page>
