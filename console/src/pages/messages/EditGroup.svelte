<!-- @component Edits the settings of a consumer group, or creates a group. -->
<script lang="ts">
  import { cli, common, Edit, get, links, navigate, path, put, scopes, url } from "../../lib";
  import type { ConsumerGroupDetails } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { NAME } from "./message";
  import { m } from "./messages";

  const { group }: { group?: string } = $props();

  const edit = new Edit({
    blank: { name: "", enabled: true, ordered: false, retries_max: 16 },
    labels: { name: common.name, enabled: m.enabled, ordered: m.ordered, retries_max: m.retriesMax },
    async read({ name }) {
      const { config, version } = await get<ConsumerGroupDetails>(path`/mq/v1/groups/${name}`);
      return { form: { name, enabled: config.is_enabled, ordered: config.is_ordered, retries_max: config.retries_max }, version };
    },
  });
  const form = $derived(edit.form);
  const flags = $derived({ enabled: String(form.enabled), ordered: String(form.ordered), "retries-max": form.retries_max });

  const run = () =>
    edit.save(({ name, ...settings }, { version }) => put(url(path`/mq/v1/groups/${name}`, { expected_version: version }), settings));
</script>

<Action
  label={group ? common.edit : m.createGroup}
  title={group ? m.editTitle(group) : m.createGroup}
  submit={group ? common.save : common.create}
  icon={group ? undefined : "plus"}
  primary={!group}
  candidates={[scopes.consumerGroup(group)]}
  changes={scopes.consumerGroup(form.name || undefined)}
  {edit}
  onopen={() => (group ? edit.load({ name: group }) : edit.start())}
  command={cli("mq", "group", "put", form.name, flags)}
  {run}
  done={m.saved(form.name)}
  ondone={() => group || navigate(links.group(form.name))}
>
  {#if !group}<Field label={common.name} required error={!!form.name && !NAME.test(form.name) && m.invalidName} bind:value={form.name} />{/if}
  <Field label={m.retriesMax} type="number" min="0" required hint={m.retriesMaxHint} bind:value={form.retries_max} />
  <Field label={m.enabled} type="checkbox" bind:value={form.enabled} />
  <Field label={m.ordered} type="checkbox" bind:value={form.ordered} />
</Action>
