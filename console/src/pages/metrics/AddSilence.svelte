<!-- @component Creates a silence. With `labels`, the form starts with the matchers of that alert. -->
<script lang="ts">
  import { cli, clock, common, fromTimeInput, HOUR_MS, post, selector } from "../../lib";
  import type { Silence } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { m } from "./messages";

  const { labels }: { labels?: Record<string, string> } = $props();

  const initial = () => ({ selector: labels ? selector("", labels) : "", start: "", hours: 1, comment: "" });
  let form = $state(initial());

  const silence = $derived({
    selector: form.selector.trim(),
    starts_ms: fromTimeInput(form.start),
    duration_ms: Math.round(form.hours * HOUR_MS),
    comment: form.comment,
  });
  const seconds = (ms: number) => `${Math.round(ms / 1000)}s`;
  const flags = $derived({
    for: seconds(silence.duration_ms),
    in: silence.starts_ms !== undefined && silence.starts_ms > clock.now && seconds(silence.starts_ms - clock.now),
    comment: silence.comment,
  });
</script>

<Action
  label={labels ? m.silence : m.addSilence}
  title={m.addSilence}
  submit={common.create}
  effect={m.silenceEffect}
  icon={labels ? undefined : "plus"}
  primary={!labels}
  small={!!labels}
  onopen={() => (form = initial())}
  command={cli("metrics", "silences", "add", silence.selector, flags)}
  run={() => post<Silence>("/metrics/v1/silences", silence)}
  done={({ id }) => m.silenceCreated(id)}
>
  <Field
    label={m.selector}
    type="textarea"
    required
    mono
    placeholder={'{alertname="DiskFull",instance=~"db-.*"}'}
    hint={labels && m.silenceHint}
    bind:value={form.selector}
  />
  <div class="fields">
    <Field label={m.start} type="datetime-local" hint={m.startHint} bind:value={form.start} />
    <Field label={m.silenceHours} type="number" min="0.01" step="any" required bind:value={form.hours} />
  </div>
  <Field label={m.comment} bind:value={form.comment} />
</Action>
