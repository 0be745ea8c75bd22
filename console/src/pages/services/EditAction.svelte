<!-- @component Edits the weight and the metadata of an instance. -->
<script lang="ts">
  import { common, Edit, get, url, type Scope } from "../../lib";
  import type { Endpoint, EndpointList } from "../../lib/api";
  import { Action, Field, Labels } from "../../ui";
  import { addressOf, editCommand, editInstance, type InstanceChange } from "./instance";
  import { m } from "./messages";

  const { service, instance, changes }: { service: string; instance: Endpoint; changes: Scope } = $props();

  const edit = new Edit({
    blank: { weight: 1, enabled: true, metadata: "", reset: false },
    multiline: ["metadata"],
    labels: { weight: m.weight, enabled: m.online, reset: m.reset },
    async read() {
      const { endpoints } = await get<EndpointList>(url("/registry/v1/endpoints", { service, contains: `${instance.ip}:${instance.port}` }));
      const current = endpoints.find((other) => addressOf(other) === addressOf(instance) && other.cluster === instance.cluster);
      return current && toStored(current);
    },
  });
  const form = $derived(edit.form);
  const original = $derived(edit.base.form);

  const registered = $derived(Object.entries(instance.metadata).filter(([key]) => !Object.hasOwn(instance.edited_metadata, key)));
  const lines = $derived(form.metadata.split("\n").map((line) => line.trim()));
  const invalidLine = $derived(lines.findIndex((line) => line && line.indexOf("=") < 1) + 1);
  const pairs = $derived(
    lines.filter(Boolean).map((line) => [line.slice(0, line.indexOf("=")).trim(), line.slice(line.indexOf("=") + 1).trim()]),
  );
  // Unchanged fields are omitted, so that the instance keeps control over them.
  const change: InstanceChange = $derived(
    form.reset
      ? { reset: true }
      : {
          weight: form.weight === original.weight ? undefined : form.weight,
          metadata: form.metadata === original.metadata ? undefined : Object.fromEntries(pairs),
        },
  );

  function toStored({ weight, enabled, edited_metadata, version }: Endpoint) {
    const metadata = Object.entries(edited_metadata).map(([key, value]) => `${key}=${value}`);
    return { form: { weight, enabled, metadata: metadata.join("\n"), reset: false }, version };
  }
</script>

<Action
  small
  label={common.edit}
  title={m.editInstance(addressOf(instance))}
  submit={common.save}
  command={editCommand(service, instance, change)}
  invalid={Object.values(change).every((value) => value === undefined)}
  {changes}
  {edit}
  onopen={() => edit.load()}
  run={() => edit.save((_, { version }) => editInstance(service, instance, change, version))}
  done={m.saved(addressOf(instance))}
>
  <Field
    label={m.weight}
    hint={m.weightHint}
    type="number"
    min="0"
    max="10000"
    step="any"
    required
    disabled={form.reset}
    bind:value={form.weight}
  />
  <Field
    label={m.metadata}
    hint={m.metadataHint}
    type="textarea"
    placeholder="version=2"
    mono
    error={invalidLine > 0 && m.invalidMetadata(invalidLine)}
    disabled={form.reset}
    bind:value={form.metadata}
  />
  {#if registered.length}
    <div class="stack tight"><span class="muted small">{m.registeredMetadata}</span><Labels labels={Object.fromEntries(registered)} /></div>
  {/if}
  {#if instance.edited}<Field label={m.reset} type="checkbox" bind:value={form.reset} />{/if}
</Action>
