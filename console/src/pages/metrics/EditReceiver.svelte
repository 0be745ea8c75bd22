<!-- @component Replaces the settings of `receiver`, or adds a receiver whose name is not in `existing`. -->
<script lang="ts">
  import { cli, common, HOUR_MS, optionsOf, path, put } from "../../lib";
  import type { ReceiverStatus } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { m, receiverKinds } from "./messages";

  const { receiver, existing = [] }: { receiver?: ReceiverStatus; existing?: string[] } = $props();

  function initial() {
    const known = { name: receiver?.name ?? "", kind: receiver?.kind ?? "webhook", selector: receiver?.selector ?? "" };
    return { ...known, url: "", to: "", secret: "", headers: "", repeatHours: 4, skipResolved: false };
  }
  let form = $state(initial());

  const isEmail = $derived(form.kind === "email");
  const addresses = $derived(isEmail ? form.to.split(/[\s,;]+/).filter(Boolean) : []);
  const isSigned = $derived(form.kind === "dingtalk" || form.kind === "feishu");
  const hasHeaders = $derived(form.kind === "webhook" || form.kind === "alertmanager");
  const settings = $derived({
    kind: form.kind,
    url: isEmail ? "" : form.url.trim(),
    to: addresses,
    secret: (isSigned && form.secret) || undefined,
    headers: (hasHeaders && form.headers) || undefined,
    selector: form.selector.trim() || undefined,
    repeat_ms: Math.round(form.repeatHours * HOUR_MS),
    skip_resolved: form.skipResolved,
  });
  // The command reads credentials from files, so that they do not appear in the shell's history.
  const flags = $derived({
    kind: form.kind,
    "url-file": !isEmail && "FILE",
    to: addresses,
    "secret-file": settings.secret && "FILE",
    "headers-file": settings.headers && "FILE",
    match: settings.selector,
    repeat: form.repeatHours !== 4 && `${Math.round(settings.repeat_ms / 1000)}s`,
    "skip-resolved": form.skipResolved,
  });
</script>

<Action
  label={receiver ? m.replace : m.addReceiver}
  submit={common.save}
  effect={receiver && m.replaceEffect}
  icon={receiver ? undefined : "plus"}
  role="admin"
  primary={!receiver}
  small={!!receiver}
  onopen={() => (form = initial())}
  command={cli("metrics", "receivers", "put", form.name, flags)}
  run={() => put(path`/metrics/v1/receivers/${form.name}`, settings)}
  done={m.saved(form.name)}
>
  <div class="fields">
    <Field label={common.name} required disabled={!!receiver} error={existing.includes(form.name) && m.receiverExists} bind:value={form.name} />
    <Field label={common.type} options={optionsOf(receiverKinds)} bind:value={form.kind} />
  </div>
  {#if isEmail}<Field label={m.addresses} required mono hint={m.addressesHint} bind:value={form.to} />
  {:else}<Field label={m.url} required mono bind:value={form.url} />{/if}
  {#if isSigned}<Field label={m.secret} type="password" autocomplete="new-password" bind:value={form.secret} />{/if}
  {#if hasHeaders}<Field label={m.headers} type="textarea" rows={2} mono hint={m.headersHint} bind:value={form.headers} />{/if}
  <div class="fields">
    <Field label={m.selector} mono placeholder={'{severity="critical"}'} hint={m.selectorHint} bind:value={form.selector} />
    <Field label={m.repeatHours} type="number" min="0" step="any" required hint={m.repeatHint} bind:value={form.repeatHours} />
  </div>
  <Field label={m.skipResolved} type="checkbox" bind:value={form.skipResolved} />
</Action>
