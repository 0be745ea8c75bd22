<script lang="ts">
  import { cli, path, post, scopes } from "../../lib";
  import type { SentMessage } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { m } from "./messages";

  const { topic, queues, small }: { topic: string; queues: number; small?: boolean } = $props();

  // The form keeps its values after a send, because test messages are usually similar.
  const form = $state({ body: "", tag: "", key: "", queue: 0, delaySeconds: 0 });
  const delayMs = $derived(Math.round((form.delaySeconds ?? 0) * 1000));
  const message = $derived({ tag: form.tag || undefined, key: form.key || undefined, queue: form.queue || undefined });
</script>

<Action
  label={m.send}
  title={m.sendTitle(topic)}
  effect={m.sendEffect}
  icon={small ? undefined : "send"}
  primary={!small}
  {small}
  changes={scopes.topic(topic)}
  command={cli("mq", "send", topic, form.body, { ...message, delay: delayMs > 0 && `${delayMs}ms` })}
  run={() => post<SentMessage>(path`/mq/v1/topics/${topic}/messages`, { ...message, body: form.body, delay_ms: delayMs || undefined })}
  done={({ id }) => m.sent(id ?? "")}
>
  <Field label={m.body} type="textarea" rows={6} mono required bind:value={form.body} />
  <div class="fields">
    <Field label={m.tag} bind:value={form.tag} />
    <Field label={m.key} bind:value={form.key} />
    <Field label={m.queue} type="number" min="0" max={queues - 1} bind:value={form.queue} />
    <Field label={m.delaySeconds} type="number" min="0" step="any" bind:value={form.delaySeconds} />
  </div>
</Action>
