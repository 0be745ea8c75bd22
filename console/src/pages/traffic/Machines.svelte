<script lang="ts">
  import { clock, common, links, pagedList, type Rows } from "../../lib";
  import type { SentinelApplication } from "../../lib/api";
  import { Badge, Table, Time, type Column } from "../../ui";
  import { m } from "./messages";

  const list = pagedList<Rows<SentinelApplication>>("/quota/v1/machines", undefined, { intervalMs: 3000 });
  const columns: Column<SentinelApplication>[] = [
    { title: common.application, sort: "app", value: (machine) => machine.app },
    { title: common.address, sort: "address", value: (machine) => `${machine.ip}:${machine.port}` },
    { title: common.version, sort: "version", value: (machine) => machine.version },
    { title: m.heartbeat },
    { title: m.ruleSync },
  ];
</script>

<Table label={m.machines} {list} rows={list.data?.rows} {columns} search={m.searchApplications} empty={m.noMachines} exportName="machines">
  {#snippet row(machine)}
    <td><a class="truncate" href={links.application(machine.app)}>{machine.app}</a></td>
    <td class="mono nowrap">{machine.ip}:{machine.port}</td>
    <td>{machine.version}</td>
    <td class="nowrap"><Time ms={clock.now - machine.silent_ms} relative /></td>
    <td>
      {#if machine.rules_error}<Badge tone="bad">{m.pushFailed}</Badge> <span class="muted small">{machine.rules_error}</span>
      {:else if machine.rules_revision}<a href={links.rules(machine.app)}>{m.revisionNumber(machine.rules_revision)}</a>
      {:else}<a href={links.rules(machine.app)}>{m.showEnforced}</a>{/if}
    </td>
  {/snippet}
</Table>
