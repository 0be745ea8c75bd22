<script lang="ts">
  import { common, href, pagedList } from "../../lib";
  import type { Executor, ExecutorList } from "../../lib/api";
  import { Badge, Copy, Page, Table, type Column } from "../../ui";
  import { m } from "./messages";

  const list = pagedList<ExecutorList>("/job/v1/executors");
  const columns: Column<Executor>[] = [
    { title: common.application, value: (executor) => executor.app },
    { title: common.address, value: (executor) => executor.address },
    { title: common.actions, hideTitle: true },
  ];
</script>

<Page title={m.executors}>
  <Table
    label={m.executors}
    {list}
    rows={list.data?.executors}
    {columns}
    search={m.searchExecutors}
    empty={m.noExecutors}
    emptyHint={m.noExecutorsHint}
    exportName="executors"
  >
    {#snippet row({ app, address, is_static })}
      <td>{app}</td>
      <td class="mono">{address} <Copy text={address} />{#if is_static}<Badge tone="neutral">{m.staticAddress}</Badge>{/if}</td>
      <td class="actions"><a class="button ghost small" href={href("jobs", { app })}>{m.jobs}</a></td>
    {/snippet}
  </Table>
</Page>
