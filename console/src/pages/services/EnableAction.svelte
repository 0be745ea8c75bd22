<!-- @component Takes instances offline, or brings them online if `enabled` is true. -->
<script lang="ts">
  import { scopes } from "../../lib";
  import type { Endpoint, EndpointList } from "../../lib/api";
  import { Action } from "../../ui";
  import { addressOf, editCommand, editInstance, isServing } from "./instance";
  import { m } from "./messages";

  interface Props {
    list: EndpointList;
    instances: Endpoint[];
    enabled: boolean;
    small?: boolean;
    ondone?: () => void;
  }
  const { list, instances, enabled, small, ondone }: Props = $props();

  const addresses = $derived(instances.map(addressOf).join(", "));
  const leavesNone = $derived(instances.filter(isServing).length === list.endpoints.filter(isServing).length);
  const effect = $derived(
    enabled ? m.onlineEffect(addresses, list.name) : `${m.offlineEffect(addresses, list.name)} ${leavesNone ? m.lastInstance : ""}`,
  );

  async function run() {
    const edit = { enabled };
    for (const instance of instances) await editInstance(list.service, instance, edit);
  }
</script>

<!-- A dialog never turns into the opposite action. -->
{#key enabled}
  <Action
    {small}
    danger={!enabled}
    label={enabled ? m.bringOnline : m.takeOffline}
    {effect}
    command={instances.map((instance) => editCommand(list.service, instance, { enabled })).join("\n")}
    changes={scopes.service(list)}
    {run}
    done={enabled ? m.broughtOnline(instances.length) : m.tookOffline(instances.length)}
    {ondone}
  />
{/key}
