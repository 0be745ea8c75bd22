<!-- @component Creates a state machine, or stores a new version of `definition`. -->
<script lang="ts">
  import { cli, common, Edit, get, links, navigate, path, post, url } from "../../lib";
  import type { SagaDefinition } from "../../lib/api";
  import { Action, Editor, Field } from "../../ui";
  import { indented, nameIn } from "./definition";
  import Findings from "./Findings.svelte";
  import { m } from "./messages";

  const TEMPLATE = JSON.stringify(
    { Name: "example", Version: "1", Extensions: { plain_parameters: true }, StartState: "Done", States: { Done: { Type: "Succeed" } } },
    null,
    2,
  );
  const { definition }: { definition?: SagaDefinition } = $props();

  const edit = new Edit({
    blank: { text: TEMPLATE, tenant: "" },
    nameOf: ({ text, tenant }) => [nameIn(text), tenant],
    multiline: ["text"],
    labels: { tenant: m.tenant },
    async read({ text, tenant }) {
      const name = nameIn(text);
      if (!name) return undefined;
      const latest = await get<SagaDefinition>(url(path`/saga/v1/machines/${name}`, { tenant }));
      return { form: { text: indented(latest.text), tenant }, version: latest.latest_version };
    },
  });
  const form = $derived(edit.form);

  /** The text of an earlier version is input like any other, which replaces the latest version. */
  async function onopen() {
    if (!definition) return edit.start();
    const { text, tenant, number, versions } = definition;
    await edit.load({ text, tenant });
    if (number < versions.length) edit.form.text = text;
  }

  async function run() {
    const { text, tenant } = form;
    const name = nameIn(text);
    const store = (version?: number) => post(url("/saga/v1/machines", { tenant, expected_version: version }), text);
    // The node explains why a definition without a name is invalid.
    if (!name) return void (await store(0));

    // Another name makes this a new definition.
    if (edit.base.version && name !== nameIn(edit.base.form.text)) edit.base = { ...edit.base, version: 0 };
    await edit.save((_, { version }) => store(version));
    return links.machine(name, tenant);
  }
</script>

<Action
  wide
  primary={!definition}
  icon={definition ? "edit" : "plus"}
  label={definition ? common.edit : m.newMachine}
  title={definition && m.editMachine(definition.name)}
  submit={common.save}
  effect={definition && m.definitionHint}
  command={cli("saga", "definition", "put", "./definition.json", { tenant: form.tenant })}
  {edit}
  {onopen}
  {run}
  done={m.savedMachine}
  ondone={(link) => link && navigate(link)}
>
  <Editor label={m.definition} language="json" minHeight={240} maxHeight={360} bind:value={form.text} />
  <Findings text={form.text} tenant={form.tenant} />
  {#if !definition}<div class="fields"><Field label={m.tenant} bind:value={form.tenant} /></div>{/if}
</Action>
