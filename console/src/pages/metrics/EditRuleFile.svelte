<!-- @component Edits the rule file `name`, or adds a file. -->
<script lang="ts">
  import { cli, common, Edit, get, path, put, url } from "../../lib";
  import type { VersionedRuleFile } from "../../lib/api";
  import { Action, Diff, Editor, Field } from "../../ui";
  import { m } from "./messages";

  const TEMPLATE = `groups:
  - name: example
    rules:
      - alert: HighErrorRate
        expr: sum by (service) (rate(diwan_service_errors_total[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has more than one error per second"
`;

  const { name }: { name?: string } = $props();

  const edit = new Edit({
    blank: { file: "", text: TEMPLATE },
    nameOf: ({ file }) => file,
    multiline: ["text"],
    labels: { file: common.name },
    async read({ file }) {
      const { text, version } = await get<VersionedRuleFile>(path`/metrics/v1/rules/${file}`);
      return { form: { file, text }, version };
    },
  });
  const form = $derived(edit.form);

  const run = () => edit.save(({ file, text }, { version }) => put(url(path`/metrics/v1/rules/${file}`, { expected_version: version }), { text }));
</script>

<Action
  label={name ? m.editFile : m.addFile}
  title={name}
  submit={common.save}
  icon={name ? undefined : "plus"}
  primary={!name}
  small={!!name}
  wide
  {edit}
  onopen={() => (name ? edit.load({ file: name }) : edit.start())}
  command={cli("metrics", "rules", "put", `${form.file}.yml`)}
  {run}
  done={m.saved(form.file)}
>
  {#if !name}<Field label={common.name} required bind:value={form.file} />{/if}
  <Editor label={m.fileContent} language="yaml" maxHeight={400} bind:value={form.text} />
  {#if edit.base.version && edit.isChanged}
    <Diff before={edit.base.form.text} after={form.text} beforeLabel={m.stored} afterLabel={m.edited} language="yaml" />
  {/if}
</Action>
