<!-- @component Edits the health check of one of a service's clusters. -->
<script lang="ts">
  import { common, curl, Edit, get, optionsOf, put, url, type Scope } from "../../lib";
  import type { ServiceProtection } from "../../lib/api";
  import { Action, Field } from "../../ui";
  import { checkTypes, m } from "./messages";

  const ROUTE = "/registry/v1/health-check";
  const DEFAULT_CHECKER = { type: "TCP", path: "", headers: "", expectedResponseCode: 200 };

  const { service, clusters, changes }: { service: string; clusters: string[]; changes: Scope } = $props();

  const edit = new Edit({
    blank: { cluster: "", port: null as number | null, ...DEFAULT_CHECKER },
    labels: {
      cluster: m.cluster,
      port: m.checkPort,
      type: [common.type, checkTypes],
      path: m.checkPath,
      headers: m.checkHeaders,
      expectedResponseCode: m.expectedStatus,
    },
    async read({ cluster }) {
      const check = (await get<ServiceProtection>(url("/registry/v1/protection", { service }))).clusters[cluster];
      return check && { form: { cluster, port: check.port || null, ...DEFAULT_CHECKER, ...(check.checker as object) }, version: check.version };
    },
  });
  const form = $derived(edit.form);
  const body = $derived.by(() => {
    const { cluster, port, ...checker } = form;
    return { cluster, port: port ?? 0, checker: checker.type === "HTTP" ? checker : { type: checker.type } };
  });
</script>

<Action
  label={m.healthCheck}
  submit={common.save}
  effect={m.healthCheckEffect}
  disabled={!clusters.length}
  command={curl("PUT", url(ROUTE, { service }), body)}
  {changes}
  {edit}
  onopen={() => edit.load({ cluster: clusters[0] })}
  run={() => edit.save((_, { version }) => put(url(ROUTE, { service, expected_version: version }), body))}
  done={m.saved(m.healthCheck)}
>
  <div class="fields">
    <Field label={m.cluster} options={clusters} disabled={edit.isChanged} bind:value={() => form.cluster, (cluster) => edit.load({ cluster })} />
    <Field label={common.type} options={optionsOf(checkTypes)} bind:value={form.type} />
  </div>
  {#if form.type !== "NONE"}<Field label={m.checkPort} hint={m.checkPortHint} type="number" min="1" max="65535" bind:value={form.port} />{/if}
  {#if form.type === "HTTP"}
    <div class="fields">
      <Field label={m.checkPath} mono placeholder="/actuator/health" bind:value={form.path} />
      <Field label={m.expectedStatus} type="number" min="100" max="599" required bind:value={form.expectedResponseCode} />
    </div>
    <Field label={m.checkHeaders} mono placeholder="name:value|name:value" bind:value={form.headers} />
  {/if}
</Action>
