<script lang="ts">
  import { common, DASH, links, pagedList } from "../../lib";
  import type { MachineList } from "../../lib/api";
  import { Badge, Table } from "../../ui";
  import { m } from "./messages";
  import StartAction from "./StartAction.svelte";

  const list = pagedList<MachineList>("/saga/v1/machines");
  const columns = [common.name, common.version, m.tenant, { title: m.states, numeric: true }, { title: common.actions, hideTitle: true }];
</script>

<Table
  label={m.machines}
  {list}
  rows={list.data?.machines}
  {columns}
  key={({ tenant, name }) => `${tenant} ${name}`}
  search={common.search}
  empty={m.noMachines}
>
  {#snippet row(machine)}
    <td><a class="truncate" href={links.machine(machine.name, machine.tenant)}>{machine.name}</a></td>
    <td>
      {machine.version || DASH}
      {#if machine.errors?.length}<Badge tone="bad" title={machine.errors.join("\n")}>{m.canLoseMoney}</Badge>{/if}
    </td>
    <td class="muted">{machine.tenant || DASH}</td>
    <td class="num">{machine.states}</td>
    <td class="actions"><StartAction {machine} small /></td>
  {/snippet}
</Table>
