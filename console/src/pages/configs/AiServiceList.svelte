<script lang="ts">
  import { common, DASH, href, pagedList, route, type Rows } from "../../lib";
  import type { AiService } from "../../lib/api";
  import { Badge, NamespaceBadge, Page, Table } from "../../ui";
  import { aiMessages as m } from "./messages";

  const list = pagedList<Rows<AiService>>("/config/v1/ai-services", () => ({ namespace: route.namespace }));
  const columns = [common.name, common.type, common.namespace, common.version, m.protocol, m.endpoints];
  const segmentsOf = ({ namespace, kind, name }: AiService) => ["ai", namespace, kind, name];
</script>

<Page title={m.title} subtitle={m.subtitle}>
  <Table label={m.title} {list} rows={list.data?.rows} {columns} key={(service) => segmentsOf(service).join("/")} search={common.search} empty={m.empty}>
    {#snippet row(service)}
      <td><a class="truncate" href={href(segmentsOf(service))}>{service.name}</a><span class="truncate muted small">{service.description}</span></td>
      <td class="nowrap">{m[service.kind]}</td>
      <td><NamespaceBadge namespace={service.namespace} /></td>
      <td>{service.version || DASH}</td>
      <td class="muted nowrap">{service.protocol || DASH}</td>
      <td>
        {#if service.error}<span class="truncate muted" title={service.error}>{service.error}</span>
        {:else if service.endpoints.length}{service.endpoints.length}
        {:else if service.protocol === "stdio"}{DASH}
        {:else}<Badge tone="warn">{m.noEndpoint}</Badge>{/if}
      </td>
    {/snippet}
  </Table>
</Page>
