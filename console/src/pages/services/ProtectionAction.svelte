<!-- @component Edits the protection threshold of a service. -->
<script lang="ts">
  import { common, curl, Edit, get, put, url, type Scope } from "../../lib";
  import type { ServiceProtection } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { m } from "./messages";

  const ROUTE = "/registry/v1/protection";

  const { service, changes }: { service: string; changes: Scope } = $props();

  const edit = new Edit({
    blank: { protect_threshold: 0 },
    labels: { protect_threshold: m.protectThreshold },
    async read() {
      const { protect_threshold, version } = await get<ServiceProtection>(url(ROUTE, { service }));
      return { form: { protect_threshold }, version };
    },
  });
</script>

<Action
  label={m.protectThreshold}
  submit={common.save}
  command={curl("PUT", url(ROUTE, { service }), edit.form)}
  {changes}
  {edit}
  onopen={() => edit.load()}
  run={() => edit.save((form, { version }) => put(url(ROUTE, { service, expected_version: version }), form))}
  done={m.saved(m.protectThreshold)}
>
  <Field label={m.threshold} hint={m.thresholdHint} type="number" min="0" max="1" step="any" required bind:value={edit.form.protect_threshold} />
</Action>
