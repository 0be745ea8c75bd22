<!-- @component Edits the topic `name`, or creates a topic. -->
<script lang="ts">
  import { cli, common, Edit, get, links, navigate, optionsOf, path, put, scopes, url } from "../../lib";
  import type { TopicDetails } from "../../lib/api";
  import { Action, Field, Notice } from "../../ui";
  import { NAME } from "./message";
  import { durabilities, m, messageTypes, permissions } from "./messages";

  const { name, small }: { name?: string; small?: boolean } = $props();

  const edit = new Edit({
    blank: { name: "", queues: 8, type: "MIXED", perm: "6", durability: "quorum", keepHours: null as number | null },
    labels: {
      name: common.name,
      queues: m.queues,
      type: [m.messageType, messageTypes],
      perm: [m.permission, permissions],
      durability: [m.durability, durabilities],
      keepHours: m.keepHours,
    },
    async read({ name }) {
      const { config, version, missing_brokers } = await get<TopicDetails>(path`/mq/v1/topics/${name}`);
      const { "message.type": type = "MIXED", durability = "quorum" } = config.attributes;
      const form = { name, queues: config.write_queues, type, perm: String(config.perm), durability, keepHours: config.keep_hours ?? null };
      return { form, version, source: missing_brokers };
    },
  });
  const form = $derived(edit.form);
  const settings = $derived({ queues: form.queues, type: form.type, perm: Number(form.perm), durability: form.durability });
  // An empty field removes the topic's own retention time.
  const keepHours = $derived(form.keepHours ?? (edit.base.form.keepHours === null ? undefined : 0));

  let wantsAllBrokers = $state(false);
  const missingBrokers = $derived(edit.base.source ?? []);
  const allBrokers = $derived(wantsAllBrokers && missingBrokers.length > 0);
  const movesKeys = $derived(edit.base.version !== 0 && (allBrokers || form.queues !== edit.base.form.queues));
  const typeHint = $derived({ MIXED: m.mixedHint, PRIORITY: m.priorityHint }[form.type]);

  function onopen() {
    wantsAllBrokers = false;
    if (name) edit.load({ name });
    else edit.start();
  }

  function run() {
    const body = { ...settings, keep_hours: keepHours, all_brokers: allBrokers || undefined };
    return edit.save(({ name }, { version }) => put(url(path`/mq/v1/topics/${name}`, { expected_version: version }), body));
  }
</script>

<Action
  label={name ? common.edit : m.createTopic}
  title={name ? m.editTitle(name) : m.createTopic}
  submit={name ? common.save : common.create}
  icon={name ? undefined : "plus"}
  primary={!name}
  {small}
  candidates={[scopes.topic(name)]}
  changes={scopes.topic(form.name || undefined)}
  {edit}
  {onopen}
  command={cli("mq", "topic", "put", form.name, settings, { "keep-hours": keepHours, "all-brokers": allBrokers })}
  {run}
  done={m.saved(form.name)}
  ondone={() => name || navigate(links.topic(form.name))}
>
  {#if !name}<Field label={common.name} required error={!!form.name && !NAME.test(form.name) && m.invalidName} bind:value={form.name} />{/if}
  <div class="fields">
    <Field label={m.queues} type="number" min="1" required hint={name && m.queuesHint} bind:value={form.queues} />
    <Field label={m.messageType} options={optionsOf(messageTypes)} hint={typeHint} bind:value={form.type} />
  </div>
  {#if missingBrokers.length}
    <Field label={m.allBrokers} type="checkbox" hint={m.allBrokersHint(missingBrokers.join(", "))} bind:value={wantsAllBrokers} />
  {/if}
  {#if movesKeys}<Notice tone="warn">{m.reordering}</Notice>{/if}
  <Field label={m.permission} options={optionsOf(permissions).reverse()} bind:value={form.perm} />
  <Field label={m.durability} options={optionsOf(durabilities)} bind:value={form.durability} />
  <Field label={m.keepHours} type="number" min="1" step="1" hint={m.keepHoursHint} bind:value={form.keepHours} />
</Action>
