<!-- @component Edits the topic `name`, or creates a topic. -->
<script lang="ts">
  import { cli, common, get, links, navigate, optionsOf, path, put } from "../../lib";
  import type { TopicDetails } from "../../lib/api";
  import { Action, ErrorNotice, Field } from "../../ui";
  import { rejectExisting } from "./existing";
  import { NAME } from "./message";
  import { durabilities, m, messageTypes, permissions } from "./messages";

  const DEFAULTS = { name: "", queues: 8, type: "MIXED", perm: "6", durability: "quorum", keepHours: null as number | null };

  const { name, small }: { name?: string; small?: boolean } = $props();

  let form = $state({ ...DEFAULTS });
  let isLoaded = $state(false);
  let hadRetention = $state(false);
  let error: unknown = $state.raw();
  const settings = $derived({ queues: form.queues, type: form.type, perm: Number(form.perm), durability: form.durability });
  // An empty field removes the topic's own retention time.
  const keepHours = $derived(form.keepHours ?? (hadRetention ? 0 : undefined));

  async function onopen() {
    [form, isLoaded, error] = [{ ...DEFAULTS }, !name, undefined];
    if (!name) return;
    try {
      const { write_queues: queues, perm, attributes, keep_hours } = (await get<TopicDetails>(path`/mq/v1/topics/${name}`)).config;
      const type = attributes["message.type"] ?? "MIXED";
      form = { name, queues, perm: String(perm), type, durability: attributes.durability ?? "quorum", keepHours: keep_hours ?? null };
      hadRetention = keep_hours != null;
      isLoaded = true;
    } catch (thrown) {
      error = thrown;
    }
  }

  async function run() {
    const target = path`/mq/v1/topics/${form.name}`;
    if (!name) await rejectExisting(target, m.topicExists);
    await put(target, { ...settings, keep_hours: keepHours });
  }
</script>

<Action
  label={name ? common.edit : m.createTopic}
  title={name ? m.editTitle(name) : m.createTopic}
  submit={name ? common.save : common.create}
  icon={name ? undefined : "plus"}
  primary={!name}
  {small}
  {onopen}
  command={cli("mq", "topic", "put", form.name, settings, { "keep-hours": keepHours })}
  invalid={!isLoaded}
  {run}
  done={m.saved(form.name)}
  ondone={() => name || navigate(links.topic(form.name))}
>
  <ErrorNotice {error} />
  {#if isLoaded}
    {#if !name}<Field label={common.name} required error={!!form.name && !NAME.test(form.name) && m.invalidName} bind:value={form.name} />{/if}
    <div class="fields">
      <Field label={m.queues} type="number" min="1" required hint={name && m.queuesHint} bind:value={form.queues} />
      <Field label={m.messageType} options={optionsOf(messageTypes)} bind:value={form.type} />
    </div>
    <Field label={m.permission} options={optionsOf(permissions).reverse()} bind:value={form.perm} />
    <Field label={m.durability} options={optionsOf(durabilities)} bind:value={form.durability} />
    <Field label={m.keepHours} type="number" min="1" step="1" hint={m.keepHoursHint} bind:value={form.keepHours} />
  {/if}
</Action>
