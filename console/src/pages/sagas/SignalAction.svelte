<!-- @component Sends one of the signals in `names` to a saga. -->
<script lang="ts">
  import { cli, path, post, url } from "../../lib";
  import type { SagaSignalReceipt } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { m } from "./messages";

  const { id, names, primary }: { id: string; names: string[]; primary: boolean } = $props();

  let form = $state({ name: "", value: "" });
  const value = $derived(form.value.trim());
  const isValid = $derived.by(() => {
    try {
      JSON.parse(value || "null");
      return true;
    } catch {
      return false;
    }
  });

  async function run() {
    const { name } = form;
    const target = url(path`/saga/v1/sagas/${id}/signals/${name}`, { by: "id" });
    // The value is sent as typed, because parsing it would round its numbers.
    const { outcome } = await post<SagaSignalReceipt>(target, new Blob([value], { type: "application/json" }));
    return { delivered: m.signalDelivered, kept: m.signalKept, repeated: m.signalRepeated }[outcome](name);
  }
</script>

<Action
  {primary}
  icon="send"
  label={m.sendSignal}
  effect={m.signalEffect}
  command={cli("saga", "signal", id, form.name, value || undefined)}
  onopen={() => (form = { name: names[0] ?? "", value: "" })}
  invalid={!isValid}
  {run}
  done={(result) => result}
>
  <Field label={m.signal} options={names} bind:value={form.name} />
  <Field type="textarea" mono rows={5} label={m.signalValue} hint={m.signalValueHint} error={!isValid && m.invalidValue} bind:value={form.value} />
</Action>
